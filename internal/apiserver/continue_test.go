package apiserver

import (
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/api"
)

func FuzzToken(f *testing.F) {
	f.Add(continueAfter(7, &api.Record{Key: api.Key{Namespace: "demo", Name: "a"}}, time.Unix(1, 0)).encode())
	f.Add("eyJ2IjoibWV0YS53aGVycnkvdjEiLCJydiI6LTEsInN0YXJ0IjoiLyJ9")
	f.Fuzz(func(t *testing.T, text string) {
		c, err := decodeContinue(text)
		if err != nil {
			return
		}
		decoded, err := decodeContinue(c.encode())
		if err != nil || decoded != c || c.Revision == 0 {
			t.Errorf("%q is %+v, and after encoding %+v, %v", text, c, decoded, err)
		}
	})
}
