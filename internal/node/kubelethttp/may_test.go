package kubelethttp

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

const prom = "system:serviceaccount:monitoring:prom"

// reviewer is a fake control plane. It knows the tokens of the service account prom, which may read metrics, of the person
// eve, who may read pods, and of the person max, who has nodes/proxy. It accepts the certificates that its verifier accepts.
type reviewer struct {
	verifier *pki.Verifier // nil accepts none
	down     bool
	asked    int
}

func (r *reviewer) Identify(_ context.Context, certificate []byte) (u authenticationv1.UserInfo, err error) {
	r.asked++
	if r.down {
		return u, errors.New("no member responds")
	}
	if r.verifier == nil {
		return u, apierr.Unauthorized("")
	}
	c, err := x509.ParseCertificate(certificate)
	if err != nil {
		return u, err
	}
	p, err := r.verifier.Certificate(c)
	if err != nil {
		return u, apierr.New(apierr.ErrUnauthorized, "%w", err)
	}
	return authenticationv1.UserInfo{Username: p.User, Groups: p.Groups}, nil
}

func (r *reviewer) ReviewToken(_ context.Context, t *authenticationv1.TokenReview) (*authenticationv1.TokenReview, error) {
	r.asked++
	if r.down {
		return nil, errors.New("no member responds")
	}
	t.Status.User.Username, t.Status.Authenticated = map[string]string{"prom": prom, "eve": "eve", "max": "max"}[t.Spec.Token]
	return t, nil
}

func (r *reviewer) ReviewAccess(_ context.Context, a *authorizationv1.SubjectAccessReview) (*authorizationv1.SubjectAccessReview, error) {
	r.asked++
	if r.down {
		return nil, errors.New("no member responds")
	}
	on := a.Spec.ResourceAttributes
	if slices.Contains(a.Spec.Groups, pki.MastersGroup) || slices.Contains(a.Spec.Groups, pki.MembersGroup) {
		a.Status.Allowed = true
		return a, nil
	}
	granted := map[string]string{prom: "metrics", "eve": "pods", "max": "proxy"}[a.Spec.User]
	a.Status.Allowed = on.Verb == "get" && on.Resource == "nodes" && on.Subresource == granted && on.Name == "n1"
	return a, nil
}

func TestReviews(t *testing.T) {
	ca, err := pki.NewAuthority("test", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	api := &reviewer{verifier: pki.NewVerifier(ca.Certificate(), func(pki.Peer) error { return nil }, time.Now)}
	cfg := Config{Node: "n1", Reviewer: api}
	g := &guard{}
	ask := func(path, token string, as *pki.Request) apierr.Kind {
		r := httptest.NewRequest(http.MethodGet, path, nil)
		if token != "" {
			r.Header.Set("Authorization", "Bearer "+token)
		}
		if as != nil {
			c, err := x509.ParseCertificate(pair(t, ca, *as).Certificate[0])
			if err != nil {
				t.Fatal(err)
			}
			r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{c}}
		}
		err := g.allowed(cfg, r)
		if err == nil {
			return ""
		}
		return apierr.KindOf(err)
	}
	admin, member, other := pki.AdminRequest(), pki.MemberRequest("c1", nil, nil), pki.NodeRequest("n2", nil, nil)
	for _, c := range []struct {
		path, token string
		as          *pki.Request
		want        apierr.Kind
	}{
		{"/metrics", "prom", nil, ""},
		{"/metrics/cadvisor", "prom", nil, ""},
		{"/pods", "prom", nil, apierr.ErrForbidden},
		{"/stats/summary", "prom", nil, apierr.ErrForbidden},
		{"/logs/syslog", "prom", nil, apierr.ErrForbidden},
		{"/metrics", "eve", nil, apierr.ErrForbidden},
		{"/pods", "eve", nil, ""},
		{"/healthz", "eve", nil, apierr.ErrForbidden},
		{"/volumes/a", "eve", nil, apierr.ErrForbidden},
		{"/pods", "max", nil, ""},
		{"/runningpods/", "eve", nil, ""},
		{"/runningpods/", "prom", nil, apierr.ErrForbidden},
		{"/healthz", "max", nil, ""},
		{"/logs/", "max", nil, apierr.ErrForbidden},
		{"/metrics", "wrong", nil, apierr.ErrUnauthorized},
		{"/metrics", "", nil, apierr.ErrUnauthorized},
		{"/metrics", "", &pki.Request{User: prom, Life: time.Hour}, ""},
		{"/metrics", "", &pki.Request{User: "jane", Life: time.Hour}, apierr.ErrForbidden},
		{"/pods", "", &admin, ""},
		{"/pods", "", &member, ""},
		{"/containerLogs/default/p/c", "", &other, apierr.ErrForbidden},
		{"/metrics", "", &other, apierr.ErrForbidden},
	} {
		if got := ask(c.path, c.token, c.as); got != c.want {
			t.Errorf("%s with %q as %+v: %q, want %q", c.path, c.token, c.as, got, c.want)
		}
	}
	// Cached answers about a token remain valid; an uncached token is not accepted.
	api.asked, api.down = 0, true
	if got := ask("/metrics", "prom", nil); got != "" || api.asked != 0 {
		t.Errorf("asked again %d times: %q", api.asked, got)
	}
	for _, token := range []string{"another", "eve"} { // a person may have been revoked
		if got := ask("/pods", token, nil); got != apierr.ErrUnavailable {
			t.Errorf("%s without the API: %q", token, got)
		}
	}
	for _, as := range []*pki.Request{&admin, &member} {
		if got := ask("/pods", "", as); got != apierr.ErrUnavailable {
			t.Errorf("%s without the API: %q", as.User, got)
		}
	}
}

// TestFollowingEndsWithTheRight checks that following a log ends when the reader loses access, but
// continues while the control plane cannot be asked.
func TestFollowingEndsWithTheRight(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		removed := time.Now().Add(2*reauthorizeEvery + time.Second)
		ctx, end := whileAllowed(t.Context(), func() error {
			if time.Now().Before(removed) {
				return errors.New("no member responds")
			}
			return apierr.Unauthorized("")
		})
		defer end()
		time.Sleep(time.Until(removed))
		synctest.Wait()
		if ctx.Err() != nil {
			t.Error("the request ended although the control plane was unavailable")
		}
		time.Sleep(reauthorizeEvery)
		synctest.Wait()
		if ctx.Err() == nil {
			t.Error("the request of a removed member did not end")
		}
	})
}
