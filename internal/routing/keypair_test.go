package routing

import (
	"encoding/json"
	"testing"
)

func TestUnsortedNamesOfAnOlderVersionAreCovered(t *testing.T) {
	var pair KeyPair
	if err := json.Unmarshal([]byte(`{"names": ["example.com", "*.example.com"]}`), &pair); err != nil {
		t.Fatal(err)
	}
	if !pair.Covers("example.com") || !pair.Covers("www.example.com") {
		t.Errorf("the names %q do not cover both the domain and its hosts", pair.Names)
	}
}
