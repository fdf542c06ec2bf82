package proxy

import (
	"errors"
	"net/http"
	"strings"
)

// errGRPCAnswer is for an authentication server's 200 that admits nobody. Proxies in front of that server, ingressd included, refuse
// with this status if the client has sent gRPC's content type.
var errGRPCAnswer = errors.New("the answer is a gRPC status, which admits nobody")

func isGRPC(h http.Header) bool {
	return strings.HasPrefix(h.Get("Content-Type"), "application/grpc")
}

func isGRPCAnswer(res *http.Response) bool {
	return res.StatusCode == http.StatusOK && isGRPC(res.Header)
}

// wantsGRPCStatus reports whether a refusal must be a gRPC status.
func (s *selection) wantsGRPCStatus() bool {
	if s.route == nil {
		return s.gateway != nil && isGRPC(s.req.in.Header)
	}
	return s.route.Conditions != nil && s.route.Conditions.GRPC
}

// refuseGRPC answers with the gRPC status that corresponds to an HTTP status.
func (w *response) refuseGRPC(status int) {
	h := w.Header()
	h.Set("Content-Type", "application/grpc")
	h.Set("Grpc-Status", grpcCode(status))
	h.Set("Grpc-Message", http.StatusText(status))
	w.WriteHeader(http.StatusOK)
}

func grpcCode(status int) string {
	switch status {
	case http.StatusGatewayTimeout:
		return "4" // DeadlineExceeded
	case http.StatusForbidden:
		return "7" // PermissionDenied
	case http.StatusRequestEntityTooLarge, http.StatusTooManyRequests:
		return "8" // ResourceExhausted
	case http.StatusNotFound:
		return "12" // Unimplemented
	case http.StatusBadRequest:
		return "13" // Internal
	case http.StatusUnauthorized:
		return "16" // Unauthenticated
	}
	return "14" // Unavailable
}
