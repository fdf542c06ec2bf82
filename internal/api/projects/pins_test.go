package projects

import (
	"strings"
	"testing"
)

func TestOverlongPinsAreIgnored(t *testing.T) {
	usual := "sha256:" + strings.Repeat("0", 64)
	long := strings.Repeat("0", 1000)
	pins := PinsOf(map[string]string{ImagesAnnotation: "a=" + usual + "@" + usual + ",b=" + long + ",c=" + usual + "@" + long})
	if len(pins) != 1 || pins["a"].Digest != usual {
		t.Errorf("got the pins %.20v, want only that of a", pins)
	}
}
