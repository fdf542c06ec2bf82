package kubeapi

import (
	"context"
	"net/http"
)

// OpenID provides the documents with which external systems verify service account tokens.
type OpenID interface {
	// Discovery returns the issuer's discovery document, JWKS its public keys.
	Discovery(ctx context.Context) ([]byte, error)
	JWKS(ctx context.Context) ([]byte, error)
}

const (
	openIDPath = "/.well-known/openid-configuration"
	jwksPath   = "/openid/v1/jwks"
)

// openID writes one of the documents, which clients may cache for an hour.
func (c *call) openID(media string, document func(context.Context) ([]byte, error)) error {
	b, err := document(c.r.Context())
	if err != nil {
		return err
	}
	c.reply.w.Header().Set("Cache-Control", "public, max-age=3600")
	return c.reply.answer(http.StatusOK, media, func(w *body) error {
		_, err := w.Write(b)
		return err
	})
}
