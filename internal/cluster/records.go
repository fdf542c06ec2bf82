package cluster

import (
	"crypto/ecdh"
	"net/netip"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/alloc"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

// Records of the cluster itself. They are stored in the Raft state beside the API
// objects, and no API serves them.
const (
	authorities = seal.Authority
	settings    = "settings.internal.wherry"
	identities  = seal.Identities
	joinTokens  = "jointokens.internal.wherry"
	theCluster  = "cluster"
)

// Settings never change after the cluster was created.
type Settings struct {
	ClusterID   string       `json:"clusterID"`
	Domain      string       `json:"domain"`
	PodCIDR     alloc.Ranges `json:"podCIDR"`
	ServiceCIDR alloc.Ranges `json:"serviceCIDR"`
}

// DNS returns the cluster DNS address, the tenth of the primary service range.
func (s Settings) DNS() netip.Addr { return s.ServiceCIDR.Nth(10) }

// FirstService returns the address of the Service default/kubernetes.
func (s Settings) FirstService() netip.Addr { return s.ServiceCIDR.Nth(1) }

// authority is the CA as it is stored.
type authority struct {
	Certificate []byte `json:"certificate"` // as returned by [pki.Authority.CAs]
	Key         []byte `json:"key"`         // PKCS #8 DER
	// Next is the CA that will replace the current CA, during a rotation.
	Next *authority `json:"next,omitempty"`
}

func newAuthority(a *pki.Authority) (authority, error) {
	key, err := a.Key()
	return authority{Certificate: a.CAs(), Key: key}, err
}

// identity is the record of a member or node: its pinned key and, for a member, its Raft ID and the
// names and addresses in its certificate.
type identity struct {
	Role pki.Role `json:"role"`
	Name string   `json:"name"`
	Key  string   `json:"key"`
	// Joined is when the name was first pinned. Joining again does not renew it, or a machine could stay new for good.
	Joined time.Time `json:"joined,omitzero"`
	// Public is a member's public key (PKIX DER), for which data keys are wrapped.
	Public []byte `json:"public,omitempty"`
	Member string `json:"member,omitempty"`
	// Standby means that the member gets no vote when it has caught up.
	Standby bool `json:"standby,omitempty"`
	// Replaces lists the member's former IDs, whose data was lost. These IDs are removed from Raft
	// before the member enters.
	Replaces  []string     `json:"replaces,omitempty"`
	Names     []string     `json:"names,omitempty"`
	Addresses []netip.Addr `json:"addresses,omitempty"`
}

// removed marks a key that was removed from the cluster. Without the mark, a replica could not
// distinguish a removed member from a member that has only just joined.
type removed struct {
	Role pki.Role `json:"role,omitempty"`
	Name string   `json:"name"`
}

func authorityKey() api.Key { return api.Key{Resource: authorities, Name: theCluster} }
func settingsKey() api.Key  { return api.Key{Resource: settings, Name: theCluster} }

func identityKey(role pki.Role, name string) api.Key {
	return api.Key{Resource: identities, Name: string(role) + ":" + name}
}

func tokenKey(id string) api.Key { return api.Key{Resource: joinTokens, Name: id} }

// rewindKey is among the identities, because it changes together with them. It sorts before removedKey, whose readers scan to the end.
func rewindKey() api.Key { return api.Key{Resource: identities, Name: "last-rewind"} }

func removedKey(hash string) api.Key { return api.Key{Resource: identities, Name: "removed:" + hash} }

// Founder is the first member of a new cluster.
type Founder struct {
	Name, Member string
	// Key is the [pki.Hash] of its certificate.
	Key string
	// Public is that key (PKIX DER). Keyring is this member's keyring, which receives
	// the cluster's first data key.
	Public    []byte
	Keyring   *Keyring
	Names     []string
	Addresses []netip.Addr
}

func (f Founder) identity() identity {
	return identity{
		Role: pki.Member, Name: f.Name, Key: f.Key, Public: f.Public, Member: f.Member,
		Names: f.Names, Addresses: f.Addresses,
	}
}

// Found returns the records of a new cluster. They are written by one command, together
// with the cluster's first objects.
func Found(a *pki.Authority, s Settings, first Founder) ([]store.Change, error) {
	own, err := newAuthority(a)
	if err != nil {
		return nil, err
	}
	fresh := store.Cond{Absent: true}
	ca, err := record.Put(authorityKey(), own, fresh)
	if err != nil {
		return nil, err
	}
	set, err := record.Put(settingsKey(), s, fresh)
	if err != nil {
		return nil, err
	}
	pin, err := record.Put(identityKey(pki.Member, first.Name), first.identity(), fresh)
	if err != nil {
		return nil, err
	}
	pub, err := seal.PublicKey(first.Public)
	if err != nil {
		return nil, err
	}
	stamps, err := newStampSecret()
	if err != nil {
		return nil, err
	}
	data, err := first.Keyring.found(fresh, map[string]*ecdh.PublicKey{first.Key: pub})
	return []store.Change{ca, set, pin, stamps, data}, err
}

// ReadSettings returns the cluster's settings from its state.
func ReadSettings(s *store.Snapshot) (Settings, error) {
	v, revision, err := record.Read[Settings](s, settingsKey())
	if err == nil && revision == 0 {
		err = apierr.Unavailable("this member has not received the cluster's state yet")
	}
	return v, err
}

// IsMember reports whether a member with the given name belongs to the cluster.
func IsMember(s *store.Snapshot, name string) bool {
	_, ok := s.Get(identityKey(pki.Member, name))
	return ok
}
