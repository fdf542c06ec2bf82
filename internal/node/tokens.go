package node

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/keyed"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/checkpoint"
)

const (
	// A token is replaced after this fraction of its lifetime, but after a day at the latest.
	refreshFraction = 0.8
	refreshMost     = 24 * time.Hour
	// tokenRetryDelay is the delay after a failed replacement; the old token stays in use.
	tokenRetryDelay = 30 * time.Second
	// tokenSkew is the tolerated lead of a member's clock, and the refresh interval beyond that lead.
	tokenSkew = 2 * time.Minute
	// tokenCheckInterval is how often the tokens are checked.
	tokenCheckInterval = 10 * time.Second
	// tokensFormat is the format of the token file.
	tokensFormat = 1
	// The node holds all tokens outside the pods' limits, and writes them all after each change. maxAudience is in bytes.
	maxPodTokens = 64
	maxAudience  = 512
)

// tokenName identifies a token by its pod, audience and lifetime.
type tokenName struct {
	Pod      string `json:"pod"` // UID
	Audience string `json:"audience,omitempty"`
	Seconds  int64  `json:"seconds"`
}

// heldToken is a token with the time of its replacement.
type heldToken struct {
	tokenName
	Token   string    `json:"token"`
	Refresh time.Time `json:"refresh"`
	// Asked is the time of the last request. Like Refresh, it has no monotonic reading, so that a
	// token is replaced when the clock jumps.
	Asked time.Time `json:"asked"`
}

// tokenRequester asks the control plane for a token of a service account.
type tokenRequester func(
	ctx context.Context, namespace, account string, want *authenticationv1.TokenRequest,
) (*authenticationv1.TokenRequest, error)

// tokens holds the tokens and certificates of the node's pods. They are stored in an encrypted file, so
// that a node that boots without the control plane can start its pods with their previous credentials.
type tokens struct {
	ask  tokenRequester
	file *checkpoint.Store // nil keeps tokens in memory only
	now  func() time.Time

	generating keyed.Locks // by namespace, while the key of a certificate is generated

	mu           sync.Mutex
	held         map[tokenName]heldToken
	certificates map[certificateName]heldCertificate
	key          string // ID of the current signing key; tokens signed by other keys are replaced
	dirty        bool
	save         wake.Signal
}

func newTokens(ask tokenRequester, file *checkpoint.Store) *tokens {
	return &tokens{
		ask:          ask,
		file:         file,
		now:          time.Now,
		held:         map[tokenName]heldToken{},
		certificates: map[certificateName]heldCertificate{},
		save:         wake.New(),
	}
}

// get returns a pod's token. It requests a new token if the cached token is missing or due for replacement.
func (t *tokens) get(
	ctx context.Context, pod *corev1.Pod, want *corev1.ServiceAccountTokenProjection,
) (string, error) {
	name := tokenName{Pod: string(pod.UID), Audience: want.Audience, Seconds: 3600}
	if want.ExpirationSeconds != nil {
		name.Seconds = *want.ExpirationSeconds
	}
	t.mu.Lock()
	have, ok := t.held[name]
	now := t.now().Round(0)
	due := t.dueLocked(have, now)
	isFull := !ok && t.countLocked(name.Pod) >= maxPodTokens
	t.mu.Unlock()
	switch {
	case len(name.Audience) > maxAudience:
		return "", fmt.Errorf("the audience has %d bytes: shorten it to %d", len(name.Audience), maxAudience)
	case isFull:
		return "", fmt.Errorf("a pod can have %d different tokens: use fewer audiences and values of expirationSeconds", maxPodTokens)
	case ok && !due:
		return have.Token, nil
	}
	request := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{
		ExpirationSeconds: &name.Seconds,
		BoundObjectRef: &authenticationv1.BoundObjectReference{
			Kind:       "Pod",
			APIVersion: "v1",
			Name:       pod.Name,
			UID:        pod.UID,
		},
	}}
	if name.Audience != "" {
		request.Spec.Audiences = []string{name.Audience}
	}
	got, err := t.ask(ctx, pod.Namespace, pod.Spec.ServiceAccountName, request)
	if err == nil && got.Status.Token == "" {
		err = fmt.Errorf("the response contains no token")
	}
	switch {
	case err != nil && !ok:
		return "", err
	case err != nil: // keep using the old token
		have.Asked = now
		have.Refresh = now.Add(tokenRetryDelay)
	case got.Status.ExpirationTimestamp.Sub(now) > time.Duration(name.Seconds)*time.Second+tokenSkew:
		// The member's clock may be ahead. If so, the token is "not yet valid" once that clock is right.
		have = heldToken{name, got.Status.Token, now.Add(tokenSkew), now}
	default:
		have = heldToken{name, got.Status.Token, refreshAt(now, got.Status.ExpirationTimestamp.Time), now}
	}
	t.mu.Lock()
	t.held[name] = have
	t.dirty = t.dirty || err == nil
	t.mu.Unlock()
	t.save.Send()
	return have.Token, nil
}

// countLocked returns the number of a pod's tokens.
func (t *tokens) countLocked(pod string) (count int) {
	for name := range t.held {
		if name.Pod == pod {
			count++
		}
	}
	return count
}

// refreshAt returns when to replace a token, with jitter so that the pods' requests are spread.
func refreshAt(now, expires time.Time) time.Time {
	life := min(time.Duration(float64(expires.Sub(now))*refreshFraction), refreshMost)
	return now.Add(life - rand.N(10*time.Second))
}

// signedBy sets the current signing key. Tokens that another key signed are replaced, because
// that key may soon be removed.
func (t *tokens) signedBy(key string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.key = key
}

// dueLocked reports whether a token should be replaced.
func (t *tokens) dueLocked(have heldToken, now time.Time) bool {
	clockWentBack := now.Before(have.Asked)
	if !now.Before(have.Refresh) || clockWentBack {
		return true
	}
	return t.key != "" && keyOf(have.Token) != t.key // the control plane signs with another key now
}

// keyOf returns the ID of the key that signed a token, from the token's header.
func keyOf(token string) string {
	head, _, _ := strings.Cut(token, ".")
	var h struct {
		Key string `json:"kid"`
	}
	if b, err := base64.RawURLEncoding.DecodeString(head); err != nil || json.Unmarshal(b, &h) != nil {
		return ""
	}
	return h.Key
}

// prune drops the tokens and certificates of pods that are no longer on the node.
func (t *tokens) prune(here func(pod string) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	before := len(t.held) + len(t.certificates)
	maps.DeleteFunc(t.held, func(name tokenName, _ heldToken) bool { return !here(name.Pod) })
	maps.DeleteFunc(t.certificates, func(name certificateName, _ heldCertificate) bool {
		return !here(name.Pod)
	})
	if len(t.held)+len(t.certificates) < before {
		t.dirty = true
	}
}

// due returns the pods whose tokens or certificates should be replaced.
func (t *tokens) due() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.now()
	pods := map[string]bool{}
	for name, have := range t.held {
		if t.dueLocked(have, now) {
			pods[name.Pod] = true
		}
	}
	for name, have := range t.certificates {
		if have.due(now) {
			pods[name.Pod] = true
		}
	}
	return slices.Collect(maps.Keys(pods))
}

// tokenFile is the content of the token file.
type tokenFile struct {
	Format       int               `json:"format"`
	Tokens       []heldToken       `json:"tokens"`
	Certificates []heldCertificate `json:"certificates,omitempty"`
}

// load reads the tokens that an earlier noded stored.
func (t *tokens) load() error {
	if t.file == nil {
		return nil
	}
	b, err := t.file.Load()
	if err != nil || b == nil {
		return err
	}
	var f tokenFile
	if err := json.Unmarshal(b, &f); err != nil {
		return fmt.Errorf("read the tokens of an earlier noded: %w", err)
	}
	if f.Format != tokensFormat {
		return fmt.Errorf("the tokens of an earlier noded have format %d, this noded reads %d",
			f.Format, tokensFormat)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, have := range f.Tokens {
		t.held[have.tokenName] = have
	}
	for _, have := range f.Certificates {
		t.certificates[have.certificateName] = have
	}
	return nil
}

// store writes the tokens to the file if they have changed.
func (t *tokens) store() error {
	if t.file == nil {
		return nil
	}
	t.mu.Lock()
	f := tokenFile{Format: tokensFormat, Certificates: slices.Collect(maps.Values(t.certificates))}
	for _, have := range t.held {
		f.Tokens = append(f.Tokens, have)
	}
	dirty := t.dirty
	t.dirty = false
	t.mu.Unlock()
	if !dirty {
		return nil
	}
	b, err := json.Marshal(f)
	if err == nil {
		err = t.file.Save(b)
	}
	if err != nil {
		t.mu.Lock()
		t.dirty = true
		t.mu.Unlock()
	}
	return err
}

// tokenUsers is what the maintenance of tokens needs of the podSet.
type tokenUsers interface {
	mayHave(uid string) bool
	refresh(uid string)
}

// maintain triggers the replacement of due tokens, and saves the tokens after each change.
func (t *tokens) maintain(ctx context.Context, pods tokenUsers, log *slog.Logger) {
	tick := time.NewTicker(tokenCheckInterval)
	defer tick.Stop()
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-tick.C:
			t.prune(pods.mayHave)
			for _, uid := range t.due() {
				pods.refresh(uid)
			}
		case <-t.save:
		}
		if err := t.store(); err != nil {
			log.Error("save tokens failed", "err", err)
		}
	}
}
