package restic

import (
	"bytes"
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/crypto/ssh"

	"github.com/wherry-project/wherry/internal/backup/restserver"
	"github.com/wherry-project/wherry/internal/backup/sandbox"
	"github.com/wherry-project/wherry/internal/testkit"
)

func TestResolveRefuses(t *testing.T) {
	const syntax = "must be /DIRECTORY"
	for _, c := range []struct{ name, address, login, want string }{
		{"a relative directory", "backups", "", syntax},
		{"a URL without restic's scheme", "https://host/path", "", syntax},
		{"a scheme that runs a program", "rclone:remote:path", "", syntax},
		{"an option of ssh", "sftp:-oProxyCommand=x:/path", "", syntax},
		{"no bucket", "s3:https://host", "", syntax},
		{"a password in the address", "rest:https://me:secret@host/", "", "contains a password"},
		{"a variable that runs a program", "rest:https://host/", "RESTIC_PASSWORD_COMMAND=secret", restUser},
		{"half an access key", "s3:https://host/bucket", "AWS_ACCESS_KEY_ID=a", "AWS_SECRET_ACCESS_KEY"},
		{"no SSH key", "sftp:me@host:/path", "", "private SSH key"},
		{"credentials for a directory", "n1:/mnt", "secret", "needs no credentials"},
	} {
		_, _, err := Resolve(t.Context(), c.address, c.login)
		if text := fmt.Sprint(err); !strings.Contains(text, c.want) || strings.Contains(text, "secret") {
			t.Errorf("%s: %s: got %v, want %q and no secret", c.name, c.address, err, c.want)
		}
	}
}

func TestDirectory(t *testing.T) {
	for _, c := range []struct{ name, address, node, dir string }{
		{"on all machines", "/mnt/a:b", "", "/mnt/a:b"},
		{"on one node", "n1:/mnt", "n1", "/mnt"},
		{"a scheme is no node", "sftp:/mnt", "", ""},
		{"a URL", "https://host/path", "", ""},
		{"a relative path", "n1:mnt", "", ""},
	} {
		if node, dir := (Location{Address: c.address}).Directory(); node != c.node || dir != c.dir {
			t.Errorf("%s: %s: got %q and %q, want %q and %q", c.name, c.address, node, dir, c.node, c.dir)
		}
	}
}

func TestS3Credentials(t *testing.T) {
	l := Location{
		Address: "s3:https://host/bucket",
		Login:   "# home\nexport AWS_ACCESS_KEY_ID='me'\r\n\nAWS_SECRET_ACCESS_KEY=\"a=b\"\n",
	}
	var c sandbox.Command
	if err := l.connect(&c, "cluster"); err != nil {
		t.Fatal(err)
	}
	slices.Sort(c.Env)
	want := []string{
		"AWS_ACCESS_KEY_ID=me", "AWS_SECRET_ACCESS_KEY=a=b", "RESTIC_REPOSITORY=s3:https://host/bucket/cluster",
	}
	if diff := cmp.Diff(want, c.Env); diff != "" {
		t.Errorf("the environment (-want +got):\n%s", diff)
	}
}

// TestNoSecretInFiles checks that a volume never shares the sandbox's root directory with credentials.
func TestNoSecretInFiles(t *testing.T) {
	const secret = "c2VjcmV0"
	for _, l := range []Location{
		{Address: "sftp:me@host:/path", Login: "-----BEGIN KEY-----\n" + secret + "\n-----END KEY-----\n"},
		{Address: "s3:https://host/bucket", Login: "AWS_ACCESS_KEY_ID=me\nAWS_SECRET_ACCESS_KEY=" + secret},
		{Address: "rest:https://host", Login: restPassword + "=" + secret},
	} {
		c := sandbox.Command{Files: map[string]string{}}
		if err := l.connect(&c, "cluster"); err != nil {
			t.Fatal(err)
		}
		if strings.Contains(fmt.Sprint(c.Files, c.Args), secret) || !strings.Contains(fmt.Sprint(c.Env), secret) {
			t.Errorf("%s: got %+v, want the secret only in the environment", l.Address, c)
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
	if _, err := r.Create(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := r.upload(t.Context(), []file{{name: "config"}}); !errors.Is(err, errHasKeys) {
		t.Errorf("an upload beside its keys: %v", err)
	}
	sum := must(r.Backup(t.Context(), Source{Stream: strings.NewReader("text"), File: "file", Tag: "tag"}))
	if got := dump(t, r, sum.ID); got != "text" {
		t.Errorf("read %q, want %q", got, "text")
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
	login := "# home\nexport RESTIC_REST_USERNAME=me\n" + string(ca) + `RESTIC_REST_PASSWORD="p@ss/word"`
	roundTrip(t, "rest:"+server.URL+"/", login, func(login string) string {
		return strings.Replace(login, "p@ss", "x", 1)
	})
}

func TestSFTP(t *testing.T) {
	newKey := func() (ed25519.PrivateKey, ssh.Signer) {
		_, key, err := ed25519.GenerateKey(nil)
		return must(key, err), must(ssh.NewSignerFromKey(key))
	}
	key, user := newKey()
	_, host := newKey()
	config := &ssh.ServerConfig{}
	config.PublicKeyCallback = func(_ ssh.ConnMetadata, k ssh.PublicKey) (*ssh.Permissions, error) {
		if !bytes.Equal(k.Marshal(), user.PublicKey().Marshal()) {
			return nil, errors.New("unknown key")
		}
		return nil, nil
	}
	config.AddHostKey(host)
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go serveSFTP(conn, config)
		}
	}()
	login := string(pem.EncodeToMemory(must(ssh.MarshalPrivateKey(key, ""))))
	roundTrip(t, "sftp://me@"+l.Addr().String()+"/"+t.TempDir()+`/new/a"[b]*`, login,
		func(string) string {
			return login + hostKey + "=" + string(ssh.MarshalAuthorizedKey(user.PublicKey()))
		})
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
			cmd.Stdin = session
			cmd.Stdout = session
			_ = cmd.Run()
			_, _ = session.SendRequest("exit-status", false, make([]byte, 4))
		}
		session.Close()
	}
}
