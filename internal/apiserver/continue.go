package apiserver

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// continueToken holds everything that another
// replica needs to continue the list.
type continueToken struct {
	Version  string `json:"v"`
	Revision uint64 `json:"rv"`
	Start    string `json:"start"`
	// Began is the time at which the first page was read, in Unix seconds.
	Began int64 `json:"began"`
}

const (
	continueVersion = "meta.wherry/v1"
	// continueLife is how long after its first page a list can be continued.
	// Kubernetes discards old revisions after five minutes, and clients expect the
	// resulting error.
	continueLife = 5 * time.Minute
)

func continueAfter(revision uint64, r *api.Record, began time.Time) continueToken {
	return continueToken{continueVersion, revision, r.Namespace + "/" + r.Name, began.Unix()}
}

// after returns the key after which the list continues.
func (c continueToken) after(k *api.Kind) api.Key {
	namespace, name, _ := strings.Cut(c.Start, "/")
	return k.Key(namespace, name)
}

func (c continueToken) encode() string {
	b, err := json.Marshal(c)
	if err != nil { // strings and numbers always encode
		return ""
	}
	return base64.RawURLEncoding.EncodeToString(b)
}

func decodeContinue(text string) (continueToken, error) {
	var c continueToken
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err == nil {
		err = json.Unmarshal(b, &c)
	}
	_, name, _ := strings.Cut(c.Start, "/")
	hasPosition := c.Revision != 0 && name != ""
	if err != nil || c.Version != continueVersion || !hasPosition {
		return c, apierr.BadRequest("continue key is not valid: %s", "take the token from the list before, unchanged")
	}
	return c, nil
}

// expired adds a new continue token to the 410 error of a page. With that token, the
// client can continue from the same key in the current state.
func (s *storeReader) expired(ctx context.Context, err error, o api.ListOptions, after api.Key) error {
	if o.Continue == "" || apierr.KindOf(err) != apierr.ErrExpired {
		return err
	}
	now, serr := s.store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if serr != nil {
		return err
	}
	st := apierr.StatusOf(apierr.Expired("The provided continue parameter is too old to display a consistent list result. You can start " +
		"a new list without the continue parameter, or use the continue token in this response to retrieve the remainder of the results. " +
		"Continuing with the provided token results in an inconsistent list - objects that were created, modified, " +
		"or deleted between the time the first chunk was returned and now may show up in the list."))
	st.ListMeta.Continue = continueAfter(now.Revision(), &api.Record{Key: after}, s.now()).encode()
	return apierr.FromStatus(st)
}
