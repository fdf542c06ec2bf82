package kubeapi

import (
	"net/http"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestBackendGetsNoTokenInASubprotocol(t *testing.T) {
	const token = "base64url.bearer.authorization.k8s.io.c2VjcmV0"
	for _, tt := range []struct {
		name       string
		sent, want []string
	}{
		{"no token", []string{"a", "b"}, []string{"a", "b"}},
		{"only a token", []string{token}, nil},
		{"in a list", []string{token + ", a"}, []string{"a"}},
		{"in a further header", []string{"a", token}, []string{"a"}},
	} {
		h := http.Header{"Sec-Websocket-Protocol": tt.sent}
		dropCredentials(h)
		if diff := cmp.Diff(tt.want, h.Values("Sec-WebSocket-Protocol")); diff != "" {
			t.Errorf("%s: the subprotocols differ (-want +got):\n%s", tt.name, diff)
		}
	}
}
