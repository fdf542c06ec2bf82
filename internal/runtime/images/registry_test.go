package images

import (
	"bytes"
	"cmp"
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// server is a host on loopback that records the Authorization headers that it gets.
type server struct {
	*httptest.Server
	host string

	mu   sync.Mutex
	seen []string
}

func serve(t *testing.T, secure bool, h http.HandlerFunc) *server {
	s := &server{}
	s.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		s.seen = append(s.seen, r.Header.Get("Authorization"))
		s.mu.Unlock()
		h(w, r)
	}))
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	if secure {
		s.StartTLS()
	} else {
		s.Start()
	}
	t.Cleanup(s.Close)
	s.host = s.Listener.Addr().String()
	return s
}

// logins returns the different Authorization headers that the server got, sorted; "" stands for none.
func (s *server) logins() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return union(s.seen, nil)
}

func (s *server) ca() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
}

func failsWith(t *testing.T, err error, kind apierr.Kind, parts ...string) {
	t.Helper()
	if !errors.Is(err, kind) || slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(err.Error(), p) }) {
		t.Errorf("got %v (%s), want %s with %q", err, apierr.KindOf(err), kind, parts)
	}
}

func TestTokenServiceAndRedirectAtPrivateAddresses(t *testing.T) {
	b := newBench(t)
	b.push(t, "team/app:1", testimage.Spec{Layers: two().Layers[:1]}) // a second transfer could spend the token of the first
	me := Auth{Username: "me", Password: "pass"}
	var issued atomic.Int32
	tokens := serve(t, true, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.FormValue("service") != "a, b" || r.FormValue("scope") != "repository:team/app:pull":
			w.WriteHeader(http.StatusTeapot)
		case r.Header.Get("Authorization") == me.basic():
			fmt.Fprintf(w, `{"token":"t%d", "expires_in":"300", "issued_at":""}`, issued.Add(1))
		case r.PostFormValue("refresh_token") == "refresh":
			fmt.Fprintf(w, `{"access_token":"t%d"}`, issued.Add(1))
		default:
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	storage := serve(t, false, b.reg.ServeHTTP)
	var spent sync.Map // each token expires after one request
	reg := serve(t, true, func(w http.ResponseWriter, r *http.Request) {
		got := r.Header.Get("Authorization")
		if _, old := spent.LoadOrStore(got, true); old && got != "Bearer lasting" || !strings.HasPrefix(got, "Bearer ") {
			w.Header().Set("WWW-Authenticate", `Basic realm="x", Bearer service="a, b",realm="`+tokens.URL+`/token"`)
			w.WriteHeader(http.StatusUnauthorized)
		} else if strings.Contains(r.URL.Path, "/blobs/") {
			http.Redirect(w, r, storage.URL+r.URL.Path, http.StatusTemporaryRedirect)
		} else {
			b.reg.ServeHTTP(w, r)
		}
	})
	name := reg.host + "/team/app:1"

	_, err := b.Pull(t.Context(), name, me)
	failsWith(t, err, apierr.ErrUnavailable, reg.host, "add its CA")
	b.cfg.Registries = map[string]Registry{reg.host: {CA: reg.ca()}}
	_, err = b.Pull(t.Context(), name, me)
	failsWith(t, err, apierr.ErrInternal, "token service", tokens.host, "list this host")
	if got := tokens.logins(); len(got) > 0 {
		t.Errorf("a registry made the node connect to loopback: %q", got)
	}
	b.cfg.Registries[tokens.host] = Registry{SkipVerify: true}
	b.cfg.Registries[storage.host] = Registry{}
	_, err = b.Pull(t.Context(), name)
	failsWith(t, err, apierr.ErrUnauthorized, tokens.host+" refused a token for "+reg.host+"/team/app without credentials",
		"imagePullSecrets")
	_, err = b.Pull(t.Context(), name, Auth{Username: "me", Password: "wrong"})
	failsWith(t, err, apierr.ErrUnauthorized, `to user "me"`, "the password")
	for _, auth := range []Auth{me, {IdentityToken: "refresh"}, {RegistryToken: "lasting"}} {
		if _, err := b.Pull(t.Context(), name, auth); err != nil {
			t.Errorf("%+v: %v", auth, err)
		}
	}
	if got := storage.logins(); !slices.Equal(got, []string{""}) {
		t.Errorf("the target of the redirects got the logins %q", got)
	}
	if slices.Contains(reg.logins(), me.basic()) {
		t.Error("a registry with a token service got the password")
	}
}

func TestTargetOfRedirectCannotAskForTheLogin(t *testing.T) {
	b := newBench(t)
	var other *server
	other = serve(t, false, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("WWW-Authenticate", `Bearer realm="`+other.URL+`"`)
		http.Error(w, "an internal page", http.StatusUnauthorized)
	})
	b.reg.SetFault(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		http.Redirect(w, r, other.URL+"/?signature=hidden", http.StatusFound)
	})
	b.cfg.Registries = map[string]Registry{other.host: {}}
	_, err := b.Pull(t.Context(), b.host+"/app", Auth{Username: "me", Password: "pass"})
	failsWith(t, err, apierr.ErrUnauthorized, other.host)
	if got := other.logins(); !slices.Equal(got, []string{""}) || strings.Contains(err.Error(), "internal page") ||
		strings.Contains(err.Error(), "hidden") {
		t.Errorf("it got the logins %q, and the pod sees %v", got, err)
	}
}

func TestHostsThatNeedAnEntry(t *testing.T) {
	c := &client{listed: map[string]Registry{"10.1.2.3:5000": {PlainHTTP: true}, "169.254.7.7": {}, "localhost:5000": {}}}
	for address, want := range map[string]bool{
		"10.1.2.4": true, "192.168.1.9": true, "fd00::1": true, "203.0.113.1": true, "169.254.7.7": true,
		"127.0.0.1": false, "127.8.0.1": false, "::1": false, "::ffff:127.0.0.1": false, "0.0.0.0": false, "::": false, "localhost": false,
		"169.254.169.254": false, "fe80::1%eth0": false, "fd00:ec2::254": false, "100.100.100.200": false, "224.0.0.1": false, "": false,
	} {
		if err := c.checkAddress(address, address); (err == nil) != want {
			t.Errorf("%s: %v", address, err)
		}
	}
	for host, want := range map[string]bool{
		"10.1.2.3:5000": true, "localhost:5000": true, "10.1.2.3": false, "localhost:2379": false, "169.254.7.7": false,
	} {
		if c.allowsPlain(host) != want {
			t.Errorf("plain HTTP to %s: want %v", host, want)
		}
	}
	if _, err := c.do(must(http.NewRequest(http.MethodGet, "http://10.1.2.4/", nil))(t)); !errors.Is(err, errForbidden) ||
		!strings.Contains(err.Error(), "set plain-http") {
		t.Errorf("plain HTTP: %v", err)
	}
	// The address that DNS returns counts, whatever the name.
	c.transports = map[string]*http.Transport{}
	req := &http.Request{URL: &url.URL{Scheme: "none", Host: "rebound.test"}} // no proxy applies to this scheme
	_, err := must(c.transport(req))(t).DialContext(t.Context(), "tcp", serve(t, false, http.NotFound).host)
	if !errors.Is(err, errForbidden) {
		t.Errorf("a name with a loopback address: %v", err)
	}
}

func TestMirrors(t *testing.T) {
	b := newBench(t)
	cache := testimage.NewRegistry()
	if err := cache.Push("hub/app:1", b.push(t, "app:1", two())); err != nil {
		t.Fatal(err)
	}
	b.push(t, "rare:1", two())
	theirs := Auth{For: b.host, Username: "me", Password: "pass"}
	ours := Auth{Username: "node", Password: "mirror"}
	b.reg.RequireLogin("me", "pass")
	cache.RequireLogin("node", "mirror")
	mirror := serve(t, false, func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("ns") != b.host {
			t.Errorf("the mirror was asked for %s", r.URL)
		}
		cache.ServeHTTP(w, r)
	})
	ours.For = mirror.host
	b.FollowCluster(func() (map[string]Registry, []Auth) {
		return map[string]Registry{b.host: {Mirrors: []string{"http://127.0.0.1:1", mirror.URL + "/v2/hub"}}}, []Auth{ours}
	})
	img := must(b.Pull(t.Context(), b.host+"/app:1", theirs, Auth{Username: "for the name's registry"}))(t)
	if asked := b.reg.Requests(""); len(asked) > 0 || !slices.Equal(img.RepoTags, []string{b.host + "/app:1"}) || !b.Permits(img) {
		t.Errorf("got %v, for all pods: %v; the registry got %v", img.RepoTags, b.Permits(img), asked)
	}
	must(b.Pull(t.Context(), b.host+"/rare:1", theirs))(t)
	if got := mirror.logins(); !slices.Equal(got, []string{"", ours.basic()}) {
		t.Errorf("the mirror got the logins %q", got)
	}
	_, err := b.Pull(t.Context(), b.host+"/none:1", theirs)
	failsWith(t, err, apierr.ErrUnavailable, "mirror 127.0.0.1:1: no answer", "mirror "+mirror.host,
		b.host+" does not have the manifest none:1")

	b.cfg.Registries = map[string]Registry{b.host: {}} // the node's own entry wins
	_, err = b.Pull(t.Context(), b.host+"/none:1", theirs)
	failsWith(t, err, apierr.ErrNotFound, "check the image's name and tag")
}

func TestShortNamesGoToDockerHub(t *testing.T) {
	places := must(endpoints(must(ParseReference("nginx"))(t), map[string]Registry{"docker.io": {Mirrors: []string{"https://m.test/"}}}))(t)
	var got []string
	for _, at := range places {
		repo := newRepository(at, Auth{}, nil)
		repo.client.transports[at.host] = &http.Transport{Proxy: func(r *http.Request) (*url.URL, error) {
			got = append(got, r.URL.String())
			return nil, errForbidden
		}}
		if _, err := repo.manifest(t.Context(), at.name.Tag); !errors.Is(err, errForbidden) {
			t.Errorf("%s: got %v, want the transport's error", at.host, err)
		}
	}
	want := []string{
		"https://m.test/v2/library/nginx/manifests/latest?ns=docker.io", "https://registry-1.docker.io/v2/library/nginx/manifests/latest",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestTooManyRequests(t *testing.T) {
	b := newBench(t)
	b.push(t, "app:1", two())
	var asked atomic.Int32
	b.reg.SetFault(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		switch asked.Add(1) {
		case 1:
			w.Header().Set("Retry-After", "21600")
			w.WriteHeader(http.StatusTooManyRequests)
		case 2:
			w.Header().Set("Retry-After", "1")
			w.WriteHeader(http.StatusTooManyRequests)
		case 3:
			w.WriteHeader(http.StatusBadGateway)
		default:
			next.ServeHTTP(w, r)
		}
	})
	_, err := b.Pull(t.Context(), b.host+"/app:1")
	failsWith(t, err, apierr.ErrTooManyRequests, "wait for 6h0m0s, or use credentials or a mirror")
	began := time.Now()
	if _, err := b.Pull(t.Context(), b.host+"/app:1"); err != nil || time.Since(began) < time.Second {
		t.Errorf("after %v: %v", time.Since(began), err)
	}
	// Docker Hub counts only GET requests for manifests.
	before := len(b.reg.Requests(""))
	must(b.Pull(t.Context(), b.host+"/app:1"))(t)
	if got := b.reg.Requests("")[before:]; !slices.Equal(got, []string{"HEAD /v2/app/manifests/1"}) {
		t.Errorf("an unchanged image took the requests %v", got)
	}
}

func noise(n int) []byte {
	out := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(out)
	return out
}

// cutLine serves the large blobs of a registry, but breaks each answer off after every bytes.
type cutLine struct {
	every    int64
	noRanges atomic.Bool
	sent     atomic.Int64
	limit    atomic.Int64 // of sent; 0 means none
}

func (l *cutLine) serve(w http.ResponseWriter, r *http.Request, next http.Handler) {
	full := r.Clone(r.Context())
	all := httptest.NewRecorder()
	full.Header.Del("Range")
	next.ServeHTTP(all, full)
	if int64(all.Body.Len()) < l.every {
		next.ServeHTTP(w, full)
		return
	}
	if limit := l.limit.Load(); limit > 0 && l.sent.Load() >= limit {
		w.WriteHeader(http.StatusGone)
		return
	}
	if l.noRanges.Load() {
		r = full
	}
	part := httptest.NewRecorder()
	http.ServeContent(part, r, "", time.Time{}, bytes.NewReader(all.Body.Bytes()))
	w.Header().Set("Content-Length", fmt.Sprint(part.Body.Len()))
	w.WriteHeader(part.Code)
	n := min(l.every, int64(part.Body.Len()))
	l.sent.Add(n)
	_, _ = io.CopyN(w, part.Body, n)
}

func TestBrokenTransferResumes(t *testing.T) {
	const size, every = 1 << 20, 200 << 10
	setUp := func(t *testing.T) (b *bench, line *cutLine, name, part string) {
		t.Parallel()
		b = newBench(t)
		line = &cutLine{every: every}
		img := b.push(t, "big:1", testimage.Spec{Layers: []testimage.Layer{{{Name: "data", Body: noise(size)}}}})
		b.reg.SetFault(line.serve)
		return b, line, b.host + "/big:1", b.disk.blobPath(must(img.LayerDigests())(t)[0]) + partSuffix
	}
	t.Run("in one pull", func(t *testing.T) {
		b, line, name, part := setUp(t)
		var reported atomic.Int64
		b.reg.SetFault(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if done, total := b.Progress(name); line.sent.Load() == 2*every && total > size {
				reported.Store(done)
				if _, err := b.collector.sweep(r.Context(), 0); err != nil {
					t.Error(err)
				}
			}
			line.serve(w, r, next)
		})
		img := must(b.Pull(t.Context(), name))(t)
		if line.sent.Load() > img.Size || exists(part) || reported.Load() != 2*every {
			t.Errorf("sent %d bytes of %d; progress %d; the part is left: %v", line.sent.Load(), img.Size, reported.Load(), exists(part))
		}
	})
	for what, spoil := range map[string]bool{"after a restart": false, "not from damaged bytes": true} {
		t.Run(what, func(t *testing.T) {
			b, line, name, part := setUp(t)
			line.limit.Store(4 * every)
			if _, err := b.Pull(t.Context(), name); err == nil {
				t.Fatal("the pull succeeded")
			}
			b.reopen(t)
			if spoil {
				if err := os.WriteFile(part, make([]byte, 4*every), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			line.limit.Store(0)
			if img := must(b.Pull(t.Context(), name))(t); line.sent.Load() > img.Size != spoil {
				t.Errorf("sent %d bytes of %d", line.sent.Load(), img.Size)
			}
		})
	}
	t.Run("unless the registry knows no ranges", func(t *testing.T) {
		b, line, name, _ := setUp(t)
		line.noRanges.Store(true)
		_, err := b.Pull(t.Context(), name)
		failsWith(t, err, apierr.ErrUnavailable, fmt.Sprintf("broke off after %d of", every))
		b.reg.SetFault(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			r.Header.Del("Range")
			next.ServeHTTP(w, r)
		})
		must(b.Pull(t.Context(), name))(t)
	})
}

// slowLine is a source that sends step bytes every 10 s.
type slowLine struct {
	content []byte
	step    int
}

func (l slowLine) blob(ctx context.Context, _ descriptor) (io.ReadCloser, error) {
	rest := bytes.NewReader(l.content)
	return io.NopCloser(readerFunc(func(p []byte) (int, error) {
		time.Sleep(10 * time.Second)
		n, err := rest.Read(p[:l.step])
		return n, cmp.Or(ctx.Err(), err)
	})), nil
}

func (slowLine) retryable(error) bool { return true }

func TestSlowTransferIsLimitedByItsProgress(t *testing.T) {
	b := newBench(t)
	content := noise(4 << 20)
	d := descriptor{Digest: digestOf(content), Size: int64(len(content))}
	faketime.Test(t, func(t *testing.T) {
		began := time.Now()
		_, err := b.installer.fetcher.fetch(t.Context(), slowLine{content, 1}, d, nil)
		if !errors.Is(err, errBroken) || time.Since(began) > 5*time.Minute {
			t.Errorf("a byte now and then: after %v: %v", time.Since(began), err)
		}
		_, err = b.installer.fetcher.fetch(t.Context(), slowLine{content, 10 << 10}, d, nil)
		if err != nil || time.Since(began) < time.Hour {
			t.Errorf("1 KiB/s: after %v: %v", time.Since(began), err)
		}
	})
}

func TestRemedies(t *testing.T) {
	plain := serve(t, false, http.NotFound)
	c := &client{listed: map[string]Registry{plain.host: {}}, transports: map[string]*http.Transport{}}
	_, err := c.do(must(http.NewRequest(http.MethodGet, "https://"+plain.host, nil))(t))
	if err == nil || !strings.Contains(err.Error(), "set plain-http") {
		t.Errorf("a registry without TLS: %v", err)
	}
	secure := serve(t, true, http.NotFound)
	_, port, _ := net.SplitHostPort(secure.host)
	c.listed["localhost:"+port] = Registry{CA: secure.ca()}
	_, err = c.do(must(http.NewRequest(http.MethodGet, "https://localhost:"+port, nil))(t))
	if err == nil || !strings.Contains(err.Error(), "correct its certificate") {
		t.Errorf("a certificate for another name: %v", err)
	}
}
