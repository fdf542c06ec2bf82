package pki

import (
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/certparse"
)

// The users and groups that Wherry's own programs act as.
const (
	MembersGroup = "system:wherry:members"
	NodesGroup   = "system:nodes"
	MastersGroup = "system:masters"
	AdminUser    = "kubernetes-admin"
	// FrontProxyUser is the name under which members call extension API servers. Wherry itself refuses it.
	FrontProxyUser = "system:wherry:front-proxy"

	memberPrefix = "system:wherry:member:"
	nodePrefix   = "system:node:"
)

// ReservedGroups returns the groups that grant rights by membership alone. Certificate
// requests for them are rejected: nodes and members join with tokens, and only a holder
// of the CA can create administrators.
func ReservedGroups() []string { return []string{MastersGroup, NodesGroup, MembersGroup} }

// Role is the kind of peer that a certificate identifies.
type Role string

// The roles. A connection without a certificate has the role NoRole.
const (
	NoRole Role = ""
	Member Role = "member" // a controld
	Node   Role = "node"   // a noded
	User   Role = "user"   // anybody else
)

// Peer is the authenticated party at the other end of a connection.
type Peer struct {
	Role Role
	// Name is the member's or node's name, without its prefix; empty for users.
	Name string
	// User and Groups are taken from the certificate. A member or node has only the group of its role, because a replaced CA
	// may have signed its certificate.
	User   string
	Groups []string
	// Key is the [Hash] of the certificate, which the cluster pins.
	Key string
	// Expires is when the certificate expires.
	Expires time.Time
	// Former is set if the certificate is signed by a replaced CA. It then proves only
	// that its holder has the key, which must be pinned.
	Former bool
	// Certificate is the certificate that the other fields are taken from.
	Certificate *x509.Certificate
}

// MemberRequest returns the request for the certificate of a controld.
func MemberRequest(name string, names []string, addrs []netip.Addr) Request {
	return Request{User: MemberUser(name), Groups: []string{MembersGroup}, Names: names, Addresses: addrs, Life: HostLife}
}

// MemberUser returns the user as whom a controld authenticates.
func MemberUser(name string) string { return memberPrefix + name }

// NodeRequest returns the request for the certificate of a noded.
func NodeRequest(name string, names []string, addrs []netip.Addr) Request {
	return Request{User: nodePrefix + name, Groups: []string{NodesGroup}, Names: names, Addresses: addrs, Life: HostLife}
}

// AdminRequest returns the request for the certificate of the cluster's first user.
func AdminRequest() Request {
	return Request{User: AdminUser, Groups: []string{MastersGroup}, Life: UserLife}
}

// ServerNames returns the names and addresses for the certificate of a controld, see
// [MemberRequest]: the given names (its host name, and the name shared by all
// controlds), localhost, the names of the Service kubernetes, and every address.
func ServerNames(given []string, addrs []netip.Addr, service netip.Addr, clusterDomain string) ([]string, []netip.Addr) {
	names := append(slices.Clone(given), "localhost", "kubernetes", "kubernetes.default",
		"kubernetes.default.svc", "kubernetes.default.svc."+clusterDomain)
	all := append(slices.Clone(addrs), netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback())
	if service.IsValid() {
		all = append(all, service)
	}
	slices.Sort(names)
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.Compact(names), slices.Compact(all)
}

// peerOf returns the peer that a certificate describes, without verifying it.
func peerOf(c *x509.Certificate) Peer {
	p := Peer{Role: User, User: c.Subject.CommonName, Groups: c.Subject.Organization, Key: Hash(c), Expires: c.NotAfter, Certificate: c}
	if name, ok := strings.CutPrefix(p.User, memberPrefix); ok && slices.Contains(p.Groups, MembersGroup) {
		p.Role = Member
		p.Groups = []string{MembersGroup}
		p.Name = name
	} else if name, ok := strings.CutPrefix(p.User, nodePrefix); ok && slices.Contains(p.Groups, NodesGroup) {
		p.Role = Node
		p.Groups = []string{NodesGroup}
		p.Name = name
	}
	return p
}

// NewCSR returns a PKCS #10 request (DER) for key, with the names and addresses that
// its holder asks to serve under.
func NewCSR(key crypto.Signer, user string, names []string, addrs []netip.Addr) ([]byte, error) {
	tmpl := &x509.CertificateRequest{Subject: pkix.Name{CommonName: user}, DNSNames: names}
	for _, a := range addrs {
		tmpl.IPAddresses = append(tmpl.IPAddresses, net.IP(a.Unmap().AsSlice()))
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, tmpl, key)
	if err != nil {
		return nil, fmt.Errorf("create certificate request: %w", err)
	}
	return der, nil
}

// CSR is a certificate request whose sender has proved that it holds the key. The
// signer decides whether to grant what it asks for.
type CSR struct {
	Public    crypto.PublicKey
	PublicDER []byte // PKIX
	Key       string // the Hash of a certificate for it
	User      string
	Names     []string
	Addresses []netip.Addr
}

// ParseCSR parses a PKCS #10 request (DER) and checks that it is signed with its own
// key.
func ParseCSR(der []byte) (CSR, error) {
	r, err := certparse.Request(der)
	if err != nil {
		return CSR{}, fmt.Errorf("certificate request: %w", err)
	}
	if err := r.CheckSignature(); err != nil {
		return CSR{}, fmt.Errorf("certificate request: %w", err)
	}
	hash, err := KeyHash(r.PublicKey)
	if err != nil {
		return CSR{}, err
	}
	c := CSR{Public: r.PublicKey, PublicDER: r.RawSubjectPublicKeyInfo, Key: hash, User: r.Subject.CommonName, Names: r.DNSNames}
	for _, ip := range r.IPAddresses {
		if a, ok := netip.AddrFromSlice(ip); ok {
			c.Addresses = append(c.Addresses, a.Unmap())
		}
	}
	return c, nil
}
