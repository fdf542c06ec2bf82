package nodeservice

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strconv"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

// imagesAt returns the service of a node, and the name of a repository in a registry.
func imagesAt(t *testing.T, registry http.Handler) (Images, string) {
	server := httptest.NewServer(registry)
	t.Cleanup(server.Close)
	store, err := images.Open(images.Config{Dir: t.TempDir(), Arch: "amd64"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	return Images{Store: store}, strings.TrimPrefix(server.URL, "http://") + "/app"
}

func TestRateLimitIsPassedOn(t *testing.T) {
	s, name := imagesAt(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "7200")
		w.WriteHeader(http.StatusTooManyRequests)
	}))
	tag, err := s.ResolveTag(t.Context(), &internalv1.ResolveTagRequest{Reference: name + ":1.0.0"})
	if f := tag.GetFailure(); err != nil || !f.GetRateLimited() || f.GetRetryAfterSeconds() != 7200 {
		t.Errorf("ResolveTag: got %v, %v; want a rate limit of two hours", tag, err)
	}
}

// repository is a registry with one repository, which lists 1000 tags a page.
type repository struct {
	tags      []string
	documents map[string]string // by tag and by digest
}

const manifestType = "application/vnd.oci.image.manifest.v1+json"

func sumOf(document string) string { return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(document))) }

// push adds "TAG YEAR ARCHITECTURE", or a TAG without an image.
func (r *repository) push(entry string) {
	words := strings.Fields(entry)
	r.tags = append(r.tags, words[0])
	if len(words) == 1 {
		return
	}
	config := fmt.Sprintf(`{"os":"linux","architecture":%q,"created":"%s-01-01T00:00:00Z","rootfs":{"type":"layers","diff_ids":[%q]}}`,
		words[2], words[1], sumOf(entry))
	r.documents[sumOf(config)] = config
	manifest := fmt.Sprintf(`{"schemaVersion":2,"config":{"digest":%q,"size":%d},`+
		`"layers":[{"mediaType":"application/vnd.oci.image.layer.v1.tar","digest":%q,"size":1}]}`, sumOf(config), len(config), sumOf(entry))
	r.documents[words[0]] = manifest
	r.documents[sumOf(manifest)] = manifest
}

func (r *repository) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	name := path.Base(request.URL.Path)
	switch document := r.documents[name]; {
	case name == "list":
		from, _ := strconv.Atoi(request.FormValue("from"))
		to := min(from+1000, len(r.tags))
		if to < len(r.tags) {
			w.Header().Set("Link", fmt.Sprintf(`<?from=%d>; rel="next"`, to))
		}
		fmt.Fprintf(w, `{"tags":["%s"]}`, strings.Join(r.tags[from:to], `","`))
	case document == "":
		w.WriteHeader(http.StatusNotFound)
	default:
		w.Header().Set("Content-Type", manifestType)
		w.Header().Set("Docker-Content-Digest", sumOf(document))
		fmt.Fprint(w, document)
	}
}

func TestFindNewerTags(t *testing.T) {
	many := func(n int, format string) (entries []string) {
		for i := range n {
			entries = append(entries, fmt.Sprintf(format, i))
		}
		return entries
	}
	for _, tt := range []struct {
		name      string
		entries   []string
		want      string
		truncated bool
	}{
		{"steps", []string{"1.2.10 2026 amd64", "1.2.9 2026 amd64", "2.0.0 2026 amd64", "1.3.0-slim 2026 amd64"}, "2.0.0 1.2.10", false},
		{"stale higher tags", append(many(50, "1.8.%d 2021 amd64"), "1.3.2 2026 amd64"), "1.3.2", false},
		{"a stale patch", []string{"1.2.999 2021 amd64", "1.2.3 2026 amd64"}, "1.2.3", false},
		{"another architecture", []string{"1.2.3 2026 amd64", "1.2.4 2026 arm64"}, "1.2.3", false},
		{"a tag without an image", []string{"1.2.3 2026 amd64", "1.2.4"}, "1.2.3", false},
		{"a reproducible build", []string{"1.2.3 1970 amd64"}, "1.2.3", false},
		{"200,000 tags", append(many(200_000, "commit-a%x"), "1.3.0 2026 amd64"), "1.3.0", false},
		{"too many unusable tags", many(50, "1.3.%d 2026 arm64"), "", true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := &repository{documents: map[string]string{}}
			for _, entry := range append(tt.entries, "1.2.2 2025 amd64") {
				r.push(entry)
			}
			s, name := imagesAt(t, r)
			request := &internalv1.FindNewerTagsRequest{Repository: name, Tags: []*internalv1.TagInUse{{Tag: "9.0.0"}, {Tag: "1.2.2"}}}
			resp, err := s.FindNewerTags(t.Context(), request)
			if err != nil || resp.GetFailure() != nil || len(resp.GetNewer()) != 2 {
				t.Fatalf("got %v, %v; want two answers", resp, err)
			}
			if got := strings.Join(resp.GetNewer()[1].GetTags(), " "); got != tt.want || resp.GetTruncated() != tt.truncated {
				t.Errorf("got %v, want %q and truncated %v", resp, tt.want, tt.truncated)
			}
		})
	}
}
