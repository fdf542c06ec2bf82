package kubelethttp

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// Reviewer asks the control plane which user a token or certificate (DER) belongs to, and what a
// user may do.
type Reviewer interface {
	Identify(ctx context.Context, certificate []byte) (authenticationv1.UserInfo, error)
	ReviewToken(ctx context.Context, r *authenticationv1.TokenReview) (*authenticationv1.TokenReview, error)
	ReviewAccess(ctx context.Context, r *authorizationv1.SubjectAccessReview) (*authorizationv1.SubjectAccessReview, error)
}

const (
	// How long positive and negative answers of the API are cached.
	yesFor = time.Minute
	noFor  = 10 * time.Second
	// reauthorizeEvery is the interval at which a long-running request is authorized again.
	reauthorizeEvery = 10 * time.Second
	// maxAnswers bounds the number of cached answers.
	maxAnswers = 1024
)

// answers caches answers of the API.
type answers struct {
	mu    sync.Mutex
	known map[string]known
}

type known struct {
	user  authenticationv1.UserInfo
	err   error
	until time.Time
}

// once returns a cached answer or calls ask. It does not cache errors of kind Unavailable or
// Timeout, nor the tokens of people, whose revocation must take effect at once.
func (a *answers) once(key string, ask func() (authenticationv1.UserInfo, error)) (authenticationv1.UserInfo, error) {
	now := time.Now()
	a.mu.Lock()
	k, ok := a.known[key]
	a.mu.Unlock()
	if ok && now.Before(k.until) {
		return k.user, k.err
	}
	k.user, k.err = ask()
	switch kind := apierr.KindOf(k.err); {
	case k.user.Username != "" && !strings.HasPrefix(k.user.Username, "system:"):
		return k.user, k.err
	case k.err == nil:
		k.until = now.Add(yesFor)
	case kind == apierr.ErrUnauthorized, kind == apierr.ErrForbidden:
		k.until = now.Add(noFor)
	default:
		return k.user, k.err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.known) >= maxAnswers || a.known == nil {
		a.known = map[string]known{}
	}
	a.known[key] = k
	return k.user, k.err
}

// whileAllowed returns a context for a long-running request, which ends when the client is no
// longer authorized. Call end when the request has finished.
func whileAllowed(ctx context.Context, may func() error) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancel(ctx)
	var asking sync.WaitGroup
	asking.Go(func() {
		ticker := time.NewTicker(reauthorizeEvery)
		defer ticker.Stop()
		for {
			if !wake.Wait(ctx, nil, ticker.C) {
				return
			}
			if err := may(); errors.Is(err, apierr.ErrUnauthorized) || errors.Is(err, apierr.ErrForbidden) {
				cancel()
			}
		}
	})
	return ctx, func() {
		cancel()
		asking.Wait()
	}
}

// guard authorizes requests. It asks the control plane who the client is and whether that user has
// access to the subresource of nodes that the path belongs to. The node does not accept
// certificates on its own, because it cannot know whether the holder was removed from the cluster.
type guard struct {
	answers answers
}

func (g *guard) allowed(cfg Config, r *http.Request) error {
	user, err := g.user(cfg, r)
	if err != nil {
		return err
	}
	verb := map[string]string{http.MethodGet: "get", http.MethodHead: "get", http.MethodPost: "create",
		http.MethodPut: "update", http.MethodPatch: "patch", http.MethodDelete: "delete"}[r.Method]
	subs := subresources(r.URL.Path)
	refused := apierr.New(apierr.ErrForbidden, "Forbidden (user=%s, verb=%s, resource=nodes, subresource=%s)",
		user.Username, verb, strings.Join(subs, " or "))
	if verb == "" {
		return refused
	}
	key := fmt.Sprintf("may %q %q %q %s %s", user.Username, user.UID, user.Groups, verb, subs)
	_, err = g.answers.once(key, func() (none authenticationv1.UserInfo, err error) {
		for _, sub := range subs {
			spec := authorizationv1.SubjectAccessReviewSpec{
				User: user.Username, UID: user.UID, Groups: user.Groups,
				ResourceAttributes: &authorizationv1.ResourceAttributes{Verb: verb, Version: "v1", Resource: "nodes",
					Subresource: sub, Name: cfg.Node},
			}
			answer, err := cfg.Reviewer.ReviewAccess(r.Context(), &authorizationv1.SubjectAccessReview{Spec: spec})
			if err != nil {
				return none, apierr.Unavailable("cannot authorize %s: the API is unavailable: %v", user.Username, err)
			}
			if answer.Status.Allowed {
				return none, nil
			}
		}
		return none, refused
	})
	return err
}

// user authenticates a request. Answers about certificates are not cached, so that a removed member
// or node loses its access at once.
func (g *guard) user(cfg Config, r *http.Request) (authenticationv1.UserInfo, error) {
	if scheme, token, ok := strings.Cut(r.Header.Get("Authorization"), " "); ok && strings.EqualFold(scheme, "bearer") {
		return g.holder(cfg, r, strings.TrimSpace(token))
	}
	if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return authenticationv1.UserInfo{},
			apierr.Unauthorized("Unauthorized: show a client certificate of the cluster, or a service account's token")
	}
	user, err := cfg.Reviewer.Identify(r.Context(), r.TLS.PeerCertificates[0].Raw)
	if err != nil && !errors.Is(err, apierr.ErrUnauthorized) {
		err = apierr.Unavailable("cannot verify the certificate: the control plane is unavailable: %v", err)
	}
	user.Groups = append(user.Groups, "system:authenticated")
	return user, err
}

// holder returns the user that a token belongs to.
func (g *guard) holder(cfg Config, r *http.Request, token string) (authenticationv1.UserInfo, error) {
	return g.answers.once(fmt.Sprintf("token %x", sha256.Sum256([]byte(token))), func() (none authenticationv1.UserInfo, err error) {
		answer, err := cfg.Reviewer.ReviewToken(r.Context(),
			&authenticationv1.TokenReview{Spec: authenticationv1.TokenReviewSpec{Token: token}})
		if err != nil {
			return none, apierr.Unavailable("cannot verify the token: the API is unavailable: %v", err)
		}
		if !answer.Status.Authenticated {
			return none, apierr.Unauthorized("Unauthorized") // the reason would help to forge a token
		}
		return answer.Status.User, nil
	})
}

// subresources returns the subresources of nodes of which a path needs one.
func subresources(path string) []string {
	switch root, _, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/"); root {
	case "metrics", "stats":
		return []string{root}
	case "logs":
		return []string{"log"}
	case "runningpods":
		return []string{"pods", "proxy"}
	case "pods", "healthz", "configz":
		return []string{root, "proxy"}
	}
	return []string{"proxy"}
}
