package restic

import (
	"bytes"
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"github.com/wherry-project/wherry/internal/backup/restserver"
	"github.com/wherry-project/wherry/internal/backup/sandbox"
	"github.com/wherry-project/wherry/internal/testkit"
)

func TestResolveRefuses(t *testing.T) {
	for _, c := range []struct{ address, login, want string }{
		{"backups", "", "must be /DIRECTORY"},
		{"https://host/path", "", "must be /DIRECTORY"},
		{"rclone:remote:path", "", "must be /DIRECTORY"},
		{"sftp:-oProxyCommand=x:/path", "", "must be /DIRECTORY"},
		{"s3:https://host", "", "must be /DIRECTORY"},
		{"rest:https://me:secret@host/", "", "contains a password"},
		{"rest:https://host/", "RESTIC_PASSWORD_COMMAND=secret", "RESTIC_REST_USERNAME"},
		{"s3:https://host/bucket", "AWS_ACCESS_KEY_ID=a", "AWS_SECRET_ACCESS_KEY"},
		{"sftp:me@host:/path", "", "private SSH key"},
		{"n1:/mnt", "secret", "has no login"},
	} {
		_, _, err := Resolve(t.Context(), c.address, c.login)
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v, want %q", c.address, err, c.want)
		}
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// roundTrip stores a file at a location and reads it back. spoil returns a login that must fail.
func roundTrip(t *testing.T, address, login string, spoil func(login string) string) {
	testkit.NeedsRoot(t)
	l, _, err := Resolve(t.Context(), address, login)
	if err != nil {
		t.Fatal(err)
	}
	r := Repository{Location: l, Name: "cluster", Password: "right", Memory: 512 << 20}
	if _, err := r.ID(t.Context()); !errors.Is(err, ErrMissing) {
		t.Errorf("before its creation: %v", err)
	}
	if err := r.Init(t.Context()); err != nil {
		t.Fatal(err)
	}
	sum := must(r.Backup(t.Context(), Source{Stream: strings.NewReader("text"), File: "file", Tag: "tag"}))
	var text []byte
	err = r.Dump(t.Context(), sum.ID, "/file", func(r io.Reader) (err error) { text, err = io.ReadAll(r); return err })
	if string(text) != "text" || err != nil {
		t.Errorf("read %q, %v", text, err)
	}
	r.Password = "wrong"
	if _, err := r.ID(t.Context()); !errors.Is(err, ErrPassword) {
		t.Errorf("with a wrong password: %v", err)
	}
	r.Location.Login = spoil(l.Login)
	if _, err := r.ID(t.Context()); err == nil || errors.Is(err, ErrPassword) || errors.Is(err, ErrMissing) {
		t.Errorf("with a wrong login: %v", err)
	}
}

func TestREST(t *testing.T) {
	files := restserver.Server(t.TempDir())
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "me" || password != "p@ss/word" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		files.ServeHTTP(w, r)
	}))
	defer server.Close()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	roundTrip(t, "rest:"+server.URL+"/", "# home\nexport RESTIC_REST_USERNAME=me\n"+string(ca)+`RESTIC_REST_PASSWORD="p@ss/word"`,
		func(login string) string { return strings.Replace(login, "p@ss", "x", 1) })
}

func TestSFTP(t *testing.T) {
	newKey := func() (ed25519.PrivateKey, ssh.Signer) {
		_, key, err := ed25519.GenerateKey(nil)
		return must(key, err), must(ssh.NewSignerFromKey(key))
	}
	key, user := newKey()
	_, host := newKey()
	config := &ssh.ServerConfig{PublicKeyCallback: func(_ ssh.ConnMetadata, k ssh.PublicKey) (*ssh.Permissions, error) {
		if !bytes.Equal(k.Marshal(), user.PublicKey().Marshal()) {
			return nil, errors.New("unknown key")
		}
		return nil, nil
	}}
	config.AddHostKey(host)
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go serveSFTP(conn, config)
		}
	}()
	login := string(pem.EncodeToMemory(must(ssh.MarshalPrivateKey(key, ""))))
	roundTrip(t, "sftp://me@"+l.Addr().String()+"/"+t.TempDir(), login,
		func(string) string { return login + hostKey + "=" + string(ssh.MarshalAuthorizedKey(user.PublicKey())) })
}

// serveSFTP ignores errors, which the client reports.
func serveSFTP(conn net.Conn, config *ssh.ServerConfig) {
	defer conn.Close()
	_, channels, global, err := ssh.NewServerConn(conn, config)
	if err != nil {
		return
	}
	go ssh.DiscardRequests(global)
	for c := range channels {
		session, requests, err := c.Accept()
		if err != nil {
			return
		}
		if r := <-requests; r != nil && r.Reply(true, nil) == nil {
			cmd := exec.Command("/usr/lib/openssh/sftp-server")
			cmd.Stdin, cmd.Stdout = session, session
			_ = cmd.Run()
			_, _ = session.SendRequest("exit-status", false, make([]byte, 4))
		}
		session.Close()
	}
}

func TestMessages(t *testing.T) {
	var gaveUp error
	filter, text := condense(func(err error) { gaveUp = err }), ""
	const full = `Save(<data/1>) returned error, retrying after 1s: Write: sftp: "Failure" (SSH_FX_FAILURE)` + "\n"
	for line := range strings.Lines(strings.Repeat(full, 9) + `{"message":"Fatal"}` + "\nmain.main\n\tmain.go:1\n") {
		text += filter(line)
	}
	err := Repository{}.explain(&sandbox.ExitError{Program: "restic", Stderr: text})
	if err.Error() != `no space left: restic: Save(<data/1>): Write: sftp: "Failure" (SSH_FX_FAILURE) Fatal` || gaveUp != nil {
		t.Error(err, gaveUp)
	}
	if filter("Stat(<config/>) returned error, retrying after 9s: connection refused\n"); gaveUp == nil {
		t.Error("restic may go on retrying")
	}
}
