package images

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/sirupsen/logrus"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// repositoryAt returns the repository of an image, for anonymous access.
func repositoryAt(t *testing.T, image string) *repository {
	places := must(endpoints(must(ParseReference(image))(t), nil))(t)
	repo := newRepository(places[0], Auth{}, nil)
	t.Cleanup(repo.client.close)
	return repo
}

// TestRefusalIsOneSilentRequest covers containerd's immediate retries, its fallback from manifests to blobs,
// its wording and its log.
func TestRefusalIsOneSilentRequest(t *testing.T) {
	var logged strings.Builder
	defer logrus.SetOutput(logrus.StandardLogger().Out)
	defer logrus.SetLevel(logrus.GetLevel())
	logrus.SetOutput(&logged)
	logrus.SetLevel(logrus.TraceLevel)
	b := newBench(t)
	b.reg.SetFault(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.Header().Set("Retry-After", "3600")
		w.WriteHeader(http.StatusTooManyRequests)
	})
	id := digestOf(nil)
	_, err := repositoryAt(t, b.host+"/app@"+id).digest(t.Context())
	want := b.host + " refused the manifest app@" + id +
		" without credentials (429 Too Many Requests): wait for 1h0m0s, or use credentials or a mirror"
	if diff := cmp.Diff(want, fmt.Sprint(err)); diff != "" {
		t.Errorf("error (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]string{"HEAD /v2/app/manifests/" + id}, b.reg.Requests("")); diff != "" {
		t.Errorf("requests (-want +got):\n%s", diff)
	}
	if logged.Len() > 0 {
		t.Errorf("containerd logged:\n%s", &logged)
	}
}

func TestBlobIsOneRequestAndNotDecoded(t *testing.T) {
	b := newBench(t)
	b.reg.SetFault(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.Header().Set("Content-Encoding", "zstd")
		w.Header().Set("Content-Length", "100")
		_, _ = io.WriteString(w, "start")
	})
	body := must(repositoryAt(t, b.host+"/app").blob(t.Context(), descriptor{Digest: digestOf(nil)}))(t)
	defer body.Close()
	got, err := io.ReadAll(body)
	if asked := b.reg.Requests(""); string(got) != "start" || err == nil || len(asked) != 1 {
		t.Errorf(`got %q and %v by the requests %v, want "start" and an error by one request`, got, err, asked)
	}
}

func TestHugeTokenIsRefused(t *testing.T) {
	b := newBench(t)
	b.reg.SetFault(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		if r.URL.Path == "/token" {
			fmt.Fprintf(w, `{"token":%q}`, strings.Repeat("x", maxTokenResponse))
			return
		}
		w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+b.host+`/token"`)
		w.WriteHeader(http.StatusUnauthorized)
	})
	_, err := b.Pull(t.Context(), b.host+"/app:1")
	failsWith(t, err, apierr.ErrUnavailable, "the token service "+b.host+" of "+b.host+" sent no token")
}

func TestBearerChallenge(t *testing.T) {
	for _, tc := range []struct {
		name  string
		lines []string
		realm string // empty: no challenge for a token
	}{
		{"alone", []string{`Bearer realm="r",service="s"`}, "r"},
		{"after Basic", []string{`Basic realm="b", bearer realm="r"`}, "r"},
		{"before Basic", []string{`Bearer realm="r", Basic realm="b"`}, "r"},
		{"in a line of its own", []string{`Basic realm="b"`, `Bearer realm="r"`}, "r"},
		{"only inside quotes", []string{`Basic realm="b\", Bearer realm=r"`}, ""},
		{"no header", nil, ""},
	} {
		got, ok := bearerChallenge(http.Header{"Www-Authenticate": tc.lines})
		if got.Parameters["realm"] != tc.realm || ok != (tc.realm != "") {
			t.Errorf("%s: %q: got %v, %v, want the realm %q", tc.name, tc.lines, got, ok, tc.realm)
		}
	}
}
