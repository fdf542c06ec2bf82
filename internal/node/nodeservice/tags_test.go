package nodeservice

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

func TestQuestionsAboutTags(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case !strings.HasSuffix(r.URL.Path, "/tags/list"):
			w.Header().Set("Retry-After", "7200")
			w.WriteHeader(http.StatusTooManyRequests)
		case r.FormValue("last") == "":
			w.Header().Set("Link", `<?last=x>; rel="next"`)
			fmt.Fprint(w, `{"tags":["1.0.10","1.1.0-alpine"]}`)
		default:
			fmt.Fprint(w, `{"tags":["1.0.9","2.0.0","latest"]}`)
		}
	}))
	defer server.Close()
	name := strings.TrimPrefix(server.URL, "http://") + "/app"
	store, err := images.Open(images.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	s := Images{Store: store}

	newer, err := s.FindNewerTags(t.Context(), &internalv1.FindNewerTagsRequest{Repository: name, Tags: []string{"1.0.0", "1.0.0-alpine"}})
	if want := []string{"2.0.0", "1.0.10", "1.1.0-alpine"}; err != nil || !slices.Equal(newer.GetTags(), want) {
		t.Errorf("FindNewerTags: got %v, %v; want %q", newer, err, want)
	}
	tag, err := s.ResolveTag(t.Context(), &internalv1.ResolveTagRequest{Reference: name + ":1.0.0"})
	if f := tag.GetFailure(); err != nil || !f.GetRateLimited() || f.GetRetryAfterSeconds() != 7200 {
		t.Errorf("ResolveTag: got %v, %v; want a rate limit of two hours", tag, err)
	}
}
