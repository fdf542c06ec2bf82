package suites

import (
	"testing"
)

// TestRegistryIsOff gets an image from docker-registry once, for two nodes.
func TestRegistryIsOff(t *testing.T) {
	b := newRegistryBed(t, "registry-off", 1)
	digest, err := b.push("public/pulled:1", b.Saying("pulled")).Digest()
	b.Check(err)
	b.trust()
	b.RunsSaying("first", "n1", b.host+"/public/pulled:1", "pulled")
	b.line.switchOff()
	b.NewNodeRunsFromPeer(b.host + "/public/pulled@" + digest)
}
