// Package cluster implements the service that manages the cluster itself
// (wherry.v1.Cluster): machines join with a token, members and nodes renew their
// certificates, and members are added to and removed from the Raft cluster.
//
// Invariants: the certificate of a member or node is issued only after its public key is pinned.
// The command that pins the key also checks that the join token still exists. The key pinned for a
// name does not change while its holder is running. While a Node exists, only a token that an
// administrator created for its name changes its key.
package cluster

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
)

// Members is the part of the Raft store that the service uses; *raftstore.Store
// implements it.
type Members interface {
	Members() []raftstore.Member
	AddMember(ctx context.Context, id, address string) error
	AddNonvoter(ctx context.Context, id, address string) error
	DemoteMember(ctx context.Context, id string) error
	RemoveMember(ctx context.Context, id string) error
	TransferLeadership(ctx context.Context, id string) error
	Revision() uint64
}

// APIWriter is the API acting as the calling user. It deletes the Node object of a removed
// node, and writes the bindings of users.
type APIWriter interface {
	Create(ctx context.Context, obj api.Object) (api.Object, error)
	CheckCreate(ctx context.Context, obj api.Object) error
	Update(ctx context.Context, obj api.Object) (api.Object, error)
	Delete(ctx context.Context, key api.Key, o metav1.DeleteOptions) error
}

// Config holds the dependencies of a Server.
type Config struct {
	Store   store.Store
	Members Members
	// Self is this member's id.
	Self string
	// LeadsLast means that this member has the setting lead: last.
	LeadsLast bool
	// Keyring is this member's keyring.
	Keyring *Keyring
	// Version is recorded in backups.
	Version string
	// DataLevel returns the level of this member's data directory.
	DataLevel func() level.Level
	// Disk says why this member's disk accepts no writes, and why it is slow. It may be nil.
	Disk func() (unwritable, slow string)
	// Authentication returns whether this member's authentication-config is invalid, and why the keys of one
	// of its providers cannot be fetched. It may be nil.
	Authentication func() (invalid bool, issuerFailure string)
	// Identify authenticates the calling user, Peer the calling member or node.
	Identify func(ctx context.Context) (api.User, error)
	Peer     func(ctx context.Context) (pki.Peer, error)
	// Certificate authenticates a client certificate; the caller has already proved
	// that it holds the key.
	Certificate func(c *x509.Certificate) (pki.Peer, error)
	// As returns the API acting as the given user.
	As func(api.User) APIWriter
	// Ask checks that the controld at an address is serving.
	Ask func(ctx context.Context, address string) error
	// FetchVersion returns the version and level of the controld at an address.
	FetchVersion func(ctx context.Context, address string) (*internalv1.VersionResponse, error)
	// RotateTokens creates a new signing key for service account tokens or, with
	// finish, drops the previous keys. It returns the ID of the signing key and the
	// number of keys that are accepted.
	RotateTokens func(ctx context.Context, finish bool) (id string, accepted int, err error)
	// LastHeartbeat returns the time of a node's last heartbeat to this member, if there was any.
	LastHeartbeat func(node string) (time.Time, bool)
	// Now returns the time against which certificates and tokens are checked.
	Now func() time.Time
	Log *slog.Logger
}

// Server implements wherryv1.ClusterServer. It authorizes a call and passes it to its parts.
type Server struct {
	wherryv1.UnimplementedClusterServer
	internalv1.UnimplementedMembershipServer
	cfg Config

	cas        *CAs
	identities *identityStore
	roster     *roster
	names      *nameChecker
	signer     *signer
	resealer   *resealer
	survey     *versionSurvey
	marker     *nodeMarker
}

// New returns a Server.
func New(cfg Config) *Server {
	s := &Server{cfg: cfg, cas: &CAs{store: cfg.Store, now: cfg.Now, log: cfg.Log}}
	s.marker = &nodeMarker{store: cfg.Store, as: cfg.As}
	s.identities = &identityStore{store: cfg.Store, keyring: cfg.Keyring, members: cfg.Members}
	s.roster = &roster{store: cfg.Store, members: cfg.Members, self: cfg.Self, ask: cfg.Ask, log: cfg.Log}
	s.names = &nameChecker{
		members:       cfg.Members,
		roster:        s.roster,
		lastHeartbeat: cfg.LastHeartbeat,
		now:           cfg.Now,
	}
	s.signer = &signer{
		store:   cfg.Store,
		keyring: cfg.Keyring,
		cas:     &s.cas.cache,
		names:   s.names,
		members: cfg.Members,
		now:     cfg.Now,
	}
	s.resealer = &resealer{store: cfg.Store, keyring: cfg.Keyring, log: cfg.Log}
	s.survey = &versionSurvey{
		store:        cfg.Store,
		members:      cfg.Members,
		self:         cfg.Self,
		own:          s.OwnVersion,
		fetchVersion: cfg.FetchVersion,
		log:          cfg.Log,
	}
	return s
}

// Addresses returns the host:port of every member.
func (s *Server) Addresses() []string { return memberAddresses(s.cfg.Members) }

// AddressesByName returns the host:port of every member by its name.
func AddressesByName(members Members) map[string]string {
	addresses := map[string]string{}
	for _, m := range members.Members() {
		addresses[MemberName(m.ID)] = m.Address
	}
	return addresses
}

func memberAddresses(members Members) []string {
	var out []string
	for _, m := range members.Members() {
		out = append(out, m.Address)
	}
	return out
}

// master returns the calling user, or an error if that user does not administer the
// cluster.
func (s *Server) master(ctx context.Context, what string) (api.User, error) {
	u, err := s.cfg.Identify(ctx)
	if err != nil {
		return u, err
	}
	if !u.Has(pki.MastersGroup) {
		return u, apierr.Forbidden("", "", fmt.Errorf("user %q may not %s: only the group %s may", u.Name, what, pki.MastersGroup))
	}
	return u, nil
}

// deletion returns the options for deleting an object, or for only checking that it can be deleted.
func deletion(validateOnly bool) metav1.DeleteOptions {
	if validateOnly {
		return metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}}
	}
	return metav1.DeleteOptions{}
}

// Identify implements internalv1.MembershipServer. Nodes call it because they can verify
// only the CA's signature on a certificate, not whether its key has been removed.
func (s *Server) Identify(ctx context.Context, r *internalv1.IdentifyRequest) (*internalv1.IdentifyResponse, error) {
	u, err := s.cfg.Identify(ctx)
	if err != nil {
		return nil, err
	}
	if !u.Has(pki.NodesGroup) && !u.Has(pki.MastersGroup) {
		return nil, apierr.Forbidden("", "", fmt.Errorf("user %q may not identify others: only nodes and administrators may", u.Name))
	}
	c, err := certparse.Certificate(r.GetCertificate())
	if err != nil {
		return nil, apierr.BadRequest("certificate: %w", err)
	}
	p, err := s.cfg.Certificate(c)
	for _, refused := range []error{pki.ErrPinned, pki.ErrNotOurs, pki.ErrExpired} {
		if errors.Is(err, refused) {
			return nil, apierr.New(apierr.ErrUnauthorized, "%w", err)
		}
	}
	if err != nil {
		return nil, err
	}
	return &internalv1.IdentifyResponse{User: p.User, Groups: p.Groups}, nil
}
