package routing

import (
	"encoding/json"
	"slices"
	"testing"
	"unsafe"
)

func TestDecodedSizeCoversShortStrings(t *testing.T) {
	names := slices.Repeat([]string{"a"}, 64)
	encoded, err := json.Marshal(names)
	if err != nil {
		t.Fatal(err)
	}
	if got, least := DecodedSize(encoded), len(names)*int(unsafe.Sizeof("")); got < least {
		t.Errorf("got %d bytes, want at least %d", got, least)
	}
}
