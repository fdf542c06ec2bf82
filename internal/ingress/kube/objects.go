package kube

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/wherry-project/wherry/internal/routing"
)

const secrets = "/api/v1/namespaces/" + routing.Namespace + "/secrets"

// Secret is a Secret in routing.Namespace.
type Secret struct {
	Metadata `json:"metadata"`
	Type     string            `json:"type,omitempty"`
	Data     map[string][]byte `json:"data,omitempty"`
}

// Metadata is the part of an object's metadata that ingressd uses.
type Metadata struct {
	Name            string            `json:"name"`
	ResourceVersion string            `json:"resourceVersion,omitempty"`
	Labels          map[string]string `json:"labels,omitempty"`
}

// Secret reads a Secret.
func (c *Client) Secret(ctx context.Context, name string) (s Secret, err error) {
	err = c.call(ctx, http.MethodGet, secrets+"/"+url.PathEscape(name), nil, &s)
	return s, err
}

// Secrets lists the Secrets that match a label selector.
func (c *Client) Secrets(ctx context.Context, selector string) ([]Secret, error) {
	var list struct{ Items []Secret }
	err := c.call(ctx, http.MethodGet, secrets+"?labelSelector="+url.QueryEscape(selector), nil, &list)
	return list.Items, err
}

// PutSecret creates a Secret without a ResourceVersion, and otherwise replaces that version. It returns the stored Secret.
func (c *Client) PutSecret(ctx context.Context, s Secret) (stored Secret, err error) {
	method := http.MethodPost
	path := secrets
	if s.ResourceVersion != "" {
		method = http.MethodPut
		path = secrets + "/" + url.PathEscape(s.Name)
	}
	err = c.call(ctx, method, path, struct {
		APIVersion string `json:"apiVersion"`
		Kind       string `json:"kind"`
		Secret
	}{"v1", "Secret", s}, &stored)
	return stored, err
}

// DeleteSecret deletes a Secret if it still has the ResourceVersion of s.
func (c *Client) DeleteSecret(ctx context.Context, s Secret) error {
	options := map[string]any{
		"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": map[string]string{"resourceVersion": s.ResourceVersion},
	}
	return c.call(ctx, http.MethodDelete, secrets+"/"+url.PathEscape(s.Name), options, &struct{}{})
}

// The types of Event.
const (
	Normal  = "Normal"
	Warning = "Warning"
)

// Event creates an Event about an object. Equal Events within one hour get one name, so the replicas report a fact once.
func (c *Client) Event(ctx context.Context, about routing.Source, eventType, reason, message string) error {
	now := time.Now().UTC()
	sum := sha256.Sum256(fmt.Append(nil, about, reason, message, now.Truncate(time.Hour).Unix()))
	date := now.Format(time.RFC3339)
	event := map[string]any{
		"apiVersion": "v1", "kind": "Event", "metadata": Metadata{Name: fmt.Sprintf("%s.%x", routing.Name, sum[:8])},
		"involvedObject": about, "type": eventType, "reason": reason, "message": message,
		"source": map[string]string{"component": routing.Name}, "firstTimestamp": date, "lastTimestamp": date, "count": 1,
	}
	err := c.call(ctx, http.MethodPost, "/api/v1/namespaces/"+url.PathEscape(about.Namespace)+"/events", event, &struct{}{})
	if errors.Is(err, ErrConflict) {
		return nil
	}
	return err
}
