package restic

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// TestSignature has the examples of Amazon's documentation.
func TestSignature(t *testing.T) {
	b := &bucket{region: "us-east-1", accessKey: "me", secretKey: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"}
	for _, c := range []struct {
		name, method, target, content string
		header                        http.Header
		want                          string
	}{
		{
			name: "put an object", method: http.MethodPut, target: escapePath("/test$file.text"),
			content: "Welcome to Amazon S3.",
			header: http.Header{
				"Date": {"Fri, 24 May 2013 00:00:00 GMT"}, "X-Amz-Storage-Class": {"REDUCED_REDUNDANCY"},
			},
			want: "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd",
		},
		{
			name: "a query", method: http.MethodGet, target: "/?lifecycle=", header: http.Header{},
			want: "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543",
		},
	} {
		request := httptest.NewRequest(c.method, "https://examplebucket.s3.amazonaws.com"+c.target, nil)
		request.Header = c.header
		b.sign(request, []byte(c.content), time.Date(2013, 5, 24, 0, 0, 0, 0, time.UTC))
		if got := request.Header.Get("Authorization"); !strings.HasSuffix(got, "Signature="+c.want) {
			t.Errorf("%s: got %q, want the signature %s", c.name, got, c.want)
		}
	}
}

func TestUploadToS3(t *testing.T) {
	const (
		locate = "GET /home?location= us-east-1"
		list   = "GET /home?list-type=2&max-keys=2&prefix=a%2Bb%2Fcluster%2Fkeys%2F "
		put    = "PUT /home/a%2Bb/cluster/config "
	)
	refusal := func(code, more string) string { return "<Error><Code>" + code + "</Code>" + more + "</Error>" }
	listing := func(key string) string {
		if key != "" {
			key = "<Contents><Key>" + key + "</Key></Contents>"
		}
		return "<ListBucketResult>" + key + "</ListBucketResult>"
	}
	for _, c := range []struct {
		name, login string
		// answers are the bodies of the first responses.
		answers, want []string
		failure       string
	}{
		{
			name: "a region in the login", login: "AWS_DEFAULT_REGION=here", answers: []string{listing("")},
			want: []string{list + "here", put + "here"},
		},
		{
			name: "the bucket's location", answers: []string{"<LocationConstraint>far</LocationConstraint>", listing("")},
			want: []string{locate, list + "far", put + "far"},
		},
		{
			name:    "a region in a refusal",
			answers: []string{refusal("AccessDenied", ""), refusal("PermanentRedirect", "<Region>far</Region>"), listing("")},
			want:    []string{locate, list + "us-east-1", list + "far", put + "far"},
		},
		{
			name: "a missing bucket", answers: slices.Repeat([]string{refusal("NoSuchBucket", "")}, 3),
			want: []string{locate, list + "us-east-1", put + "us-east-1", "PUT /home us-east-1", put + "us-east-1"},
		},
		{
			name: "a refusal", answers: []string{"", listing(""), refusal("AccessDenied", "")},
			want: []string{locate, list + "us-east-1", put + "us-east-1"}, failure: "AccessDenied",
		},
		{
			name: "an empty directory", answers: []string{"", listing("a+b/cluster/keys/")},
			want: []string{locate, list + "us-east-1", put + "us-east-1"},
		},
		{
			name: "a key is there", answers: []string{"", listing("a+b/cluster/keys/0a1b")},
			want: []string{locate, list + "us-east-1"}, failure: "has keys",
		},
		{
			name: "no listing", answers: []string{"", "<html></html>"},
			want: []string{locate, list + "us-east-1"}, failure: "list the keys",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			var got []string
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				region := strings.Split(r.Header.Get("Authorization"), "/")[2]
				got = append(got, r.Method+" "+r.RequestURI+" "+region)
				if len(got) > len(c.answers) {
					return
				}
				answer := c.answers[len(got)-1]
				if strings.HasPrefix(answer, "<Error>") {
					w.WriteHeader(http.StatusBadRequest)
				}
				fmt.Fprint(w, answer)
			}))
			login := "AWS_ACCESS_KEY_ID=me\nAWS_SECRET_ACCESS_KEY=key\n" + c.login
			r := Repository{Location: Location{Address: "s3:" + server.URL + "/home/a+b", Login: login}, Name: "cluster"}
			err := r.upload(t.Context(), []file{{name: "config", content: []byte("text")}})
			server.Close()
			if (err != nil) != (c.failure != "") || !strings.Contains(fmt.Sprint(err), c.failure) {
				t.Errorf("got the error %v, want %q", err, c.failure)
			}
			if diff := cmp.Diff(c.want, got); diff != "" {
				t.Errorf("requests (-want +got):\n%s", diff)
			}
		})
	}
}
