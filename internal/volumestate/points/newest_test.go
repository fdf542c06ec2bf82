package points

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

var key = []byte("key")

// found returns a copy of the claim shop/data.
func found(form Form, handle, node string, generation uint64, changes ...func(*Copy)) Copy {
	c := Copy{Namespace: "shop", NamespaceUID: "shop-1", Claim: "data", Form: form, Node: node, Handle: handle}
	c.ID = IDOf(node, form, handle)
	c.Generation = generation
	for _, change := range changes {
		change(&c)
	}
	return c
}

func moved(c *Copy)          { c.Reason = BeforeMove }
func replaced(c *Copy)       { c.Reason = BeforeRestore }
func laterNamespace(c *Copy) { c.NamespaceUID = "shop-2" }
func replicated(c *Copy)     { c.Replicated = true }
func otherClaim(c *Copy)     { c.Claim = "other" }

// The state ends at revision 150, and continues at 1000. It has the volume v on n1, with generation 100.
func TestNewest(t *testing.T) {
	own := found(Volume, "v", "n1", 100)
	for _, c := range []struct {
		name             string
		copies           []Copy
		silent, expected string
		unstamped, isNew bool
		dated            bool
		want             string
	}{
		{name: "nothing has changed", copies: []Copy{own}, want: "keep"},
		{name: "the node has not stored the stamp yet", unstamped: true, want: "keep"},
		{name: "older data do not count", copies: []Copy{own, found(Trash, "u", "n2", 50), found(Volume, "t", "n2", 60)}, want: "keep"},
		{name: "snapshots do not count", copies: []Copy{own, found(Snapshot, "s", "n2", 200)}, want: "keep"},
		{name: "other claims do not count", copies: []Copy{own, found(Volume, "w", "n2", 200, otherClaim)}, want: "keep"},
		{name: "a restore in place", copies: []Copy{found(Trash, "v-1", "n1", 100, replaced), own}, want: "keep"},
		{name: "a node that is away holds up no claim that has its data", copies: []Copy{own}, silent: "n2", want: "keep"},
		{name: "a node that is about to answer is awaited", copies: []Copy{own}, silent: "n2", expected: "n2", want: "wait n2"},
		{name: "the claim's node is away", silent: "n1", want: "wait n1"},

		{
			name:   "the claim has moved",
			copies: []Copy{found(Trash, "v-1", "n1", 100, moved), found(Volume, "v", "n2", 200)},
			want:   "adopt volume v@n2",
		},
		{name: "the move has not removed its source", copies: []Copy{own, found(Volume, "v", "n2", 200)}, want: "adopt volume v@n2"},
		{
			name:   "an undelete has given the claim another volume",
			copies: []Copy{found(Trash, "v", "n1", 100, replaced), found(Volume, "w", "n1", 200)},
			want:   "adopt volume w@n1",
		},
		{name: "the claim was deleted", copies: []Copy{found(Trash, "v", "n1", 100)}, want: "adopt trash v@n1"},
		{
			name:   "the claim was deleted and created again",
			copies: []Copy{found(Trash, "v", "n1", 100), found(Volume, "w", "n2", 200)},
			want:   "adopt volume w@n2",
		},
		{name: "deleted, and perhaps on a silent node", copies: []Copy{found(Trash, "v", "n1", 100)}, silent: "n2", want: "wait n2"},
		{name: "moved to a silent node", copies: []Copy{found(Trash, "v-1", "n1", 100, moved)}, silent: "n2", want: "wait n2"},
		{name: "moved to a lost disk", copies: []Copy{found(Trash, "v-1", "n1", 100, moved)}, want: "ask v-1@n1"},
		{name: "no node has data, so the backup counts", want: "keep"},
		{name: "no backup while a node is away", silent: "n2", want: "wait n2"},

		{name: "a later namespace", copies: []Copy{found(Volume, "w", "n2", 200, laterNamespace)}, want: "ask w@n2"},
		{name: "a later namespace has the volume", copies: []Copy{found(Volume, "v", "n1", 200, laterNamespace)}, want: "ask v@n1*"},
		{
			name:   "another claim has the volume",
			copies: []Copy{found(Volume, "v", "n1", 200, otherClaim), found(Volume, "w", "n2", 300)},
			want:   "ask w@n2 v@n1*",
		},
		{name: "the state has another use for the volume", copies: []Copy{found(Volume, "taken", "n2", 200)}, want: "ask taken@n2"},
		{
			name: "two lines of descent",
			copies: []Copy{
				found(Volume, "v", "n2", 200),
				found(Volume, "v", "n1", 600, func(c *Copy) { c.Descent = claims.Descent{Generation: 600, Line: 500, Base: 100} }),
			},
			want: "ask v@n1* v@n2",
		},
		{
			name: "one line over an earlier restore",
			copies: []Copy{
				found(Trash, "v-1", "n2", 200, moved),
				found(Volume, "v", "n1", 600, func(c *Copy) { c.Descent = claims.Descent{Generation: 600, Line: 500, Base: 200} }),
			},
			want: "keep",
		},
		{name: "replicas decide by themselves", unstamped: true, copies: []Copy{found(Volume, "v", "n2", 200, replicated)}, want: "keep"},
		{name: "the claim's node has no replica", copies: []Copy{found(Volume, "v", "n2", 200, replicated)}, want: "ask v@n2"},
		{name: "another volume, replicated", copies: []Copy{own, found(Volume, "w", "n2", 200, replicated)}, want: "ask w@n2 v@n1*"},
		{name: "replicated and deleted", copies: []Copy{found(Trash, "v", "n1", 200, replicated)}, want: "ask v@n1"},
		{name: "replicated, later namespace", copies: []Copy{found(Volume, "v", "n1", 200, replicated, laterNamespace)}, want: "ask v@n1*"},
		{name: "a person's time stands", dated: true, copies: []Copy{found(Volume, "v", "n2", 200)}, silent: "n3", want: "keep"},

		{name: "a new claim", isNew: true, silent: "n2", want: "keep"},
		{name: "a new claim's node may have a forgotten claim", isNew: true, silent: "n1", want: "wait n1"},
		{name: "a new claim that the state had forgotten", isNew: true, copies: []Copy{found(Volume, "w", "n2", 200)}, want: "ask w@n2"},
		{
			name:   "a claim that was deleted and created again is empty",
			isNew:  true,
			copies: []Copy{found(Trash, "w", "n2", 200), found(Volume, "before", "n2", 120), found(Volume, "after", "n2", 1200)},
			want:   "keep",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			claim := &corev1.PersistentVolumeClaim{}
			claim.Namespace = "shop"
			claim.Name = "data"
			v := claims.LocalVolume("v", claim, &storagev1.StorageClass{}, "n1")
			v = claims.WithHold(v, claims.Hold{Reason: claims.Searching, New: c.isNew})
			v.Annotations[claims.StampAnnotation] = claims.Stamp{Descent: claims.Descent{Generation: 100}}.Sign(key)
			s := Search{
				Lineage:      Lineage{Key: key, From: 150, Rewound: 1000, Dated: c.dated},
				Volume:       v,
				NamespaceUID: "shop-1",
				Copies:       c.copies,
				Silent:       strings.Fields(c.silent),
				Expected:     strings.Fields(c.expected),
				Find: func(name string) *corev1.PersistentVolume {
					return map[string]*corev1.PersistentVolume{"v": v, "taken": v}[name]
				},
			}
			s.HasData = c.unstamped || slices.ContainsFunc(c.copies, s.isPresent)
			if got := describe(Newest(s)); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

// describe marks the claim's present data with a star.
func describe(v Verdict) string {
	words := append([]string{string(v.Action)}, v.Nodes...)
	if v.Action == Adopt {
		return fmt.Sprintf("adopt %s %s@%s", v.Copy.Form, v.Copy.Handle, v.Copy.Node)
	}
	for _, c := range v.Choices {
		word := c.Volume + "@" + c.Node
		if c.Present {
			word += "*"
		}
		words = append(words, word)
	}
	return strings.Join(words, " ")
}
