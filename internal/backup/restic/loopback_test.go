package restic

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestGuard(t *testing.T) {
	for _, c := range []struct {
		name, secret string
		// answer is the status of the handler behind the guard.
		answer, want int
		reported     bool
	}{
		{"the right secret", "right", http.StatusOK, http.StatusOK, false},
		{"a wrong secret", "wrong", http.StatusOK, http.StatusUnauthorized, false},
		{"a missing file", "right", http.StatusNotFound, http.StatusNotFound, false},
		{"a server error", "right", http.StatusBadGateway, http.StatusBadGateway, true},
	} {
		var reported error
		next := func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Authorization") != "" {
				t.Errorf("%s: the secret is passed on", c.name)
			}
			http.Error(w, "text", c.answer)
		}
		r := httptest.NewRequest(http.MethodGet, "/", nil)
		r.SetBasicAuth("restic", c.secret)
		w := httptest.NewRecorder()
		guard{next: http.HandlerFunc(next), secret: "right", failed: func(err error) { reported = err }}.ServeHTTP(w, r)
		if w.Code != c.want || (reported != nil) != c.reported {
			t.Errorf("%s: status %d and the report %v, want %d and a report: %v",
				c.name, w.Code, reported, c.want, c.reported)
		}
	}
}
