package imports

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
)

func TestList(t *testing.T) {
	id, digest := "sha256:"+strings.Repeat("ab", 32), "sha256:"+strings.Repeat("0", 64)
	name, pinned, err := Names("app:1@"+digest, "")
	if name != "docker.io/library/app:1" || pinned != "docker.io/library/app@"+digest || err != nil {
		t.Fatal(name, pinned, err)
	}
	amd, arm := Entry{Name: name, Arch: "amd64", ID: id, Pinned: pinned}, Entry{Name: name, Arch: "arm64", ID: digest}
	l := List{}.With(Entry{Name: name, Arch: "amd64"}).With(arm).With(amd)
	gone := func(e Entry) Entry { return Entry{Name: e.Name, Arch: e.Arch, Removed: true} }
	for ref, want := range map[string]List{
		"app:1": {gone(arm), gone(amd)}, "abababababab": {arm, gone(amd)}, pinned: {arm, gone(amd)}, "app": {arm, amd}, "abab": {arm, amd},
	} {
		if got := l.Without(ref, nil); !reflect.DeepEqual(got, want) {
			t.Errorf("without %s: %+v, want %+v", ref, got, want)
		}
	}
	if e := l.Without("app:1", []string{"n1"})[0]; e.Removed || e.WantedOn("n1") || !e.WantedOn("n2") {
		t.Errorf("removed from one node: %+v", e)
	}
	for i := range maxRemoved + 1 {
		l = l.With(Entry{Name: fmt.Sprint(i), Removed: true})
	}
	m, err := l.Write(nil)
	if got, readErr := Read(m); err != nil || readErr != nil || !reflect.DeepEqual(got, l) || got[1].ID != id || got[2].Name != "1" {
		t.Errorf("after many removals: %+v, %v, %v", got[:3], err, readErr)
	}
}
