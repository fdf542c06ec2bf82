package problems

import (
	"time"

	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/store"
)

// Observations is what a member knows about the cluster beside the stored state.
type Observations struct {
	Members []Member
	// NoLeader means that the snapshot may be outdated.
	NoLeader bool
	// Nodes has the last heartbeats, by node.
	Nodes map[string]assignment.Vitals
	// Unlisted has the machines that have a valid key, but are neither among the members nor among the Nodes.
	Unlisted []UnlistedMachine
	// Receivers has the receivers of alerts that fail, by the names of their Secrets.
	Receivers map[string]Failure
	// Previous is the report of the last search, or nil.
	Previous *Report `json:"-"`
	// Routes returns the member's compiled routes. It is called only if the cluster has Ingresses, Gateways or routes.
	Routes func(*store.Snapshot) (ingresses.Result, error) `json:"-"`
}

// Member is what a member says about itself.
type Member struct {
	Name, Address          string
	Leader, Voter, Answers bool
	Standby                bool
	Version                string
	Level                  level.Level
	// Unwritable and Slow describe the trouble of its disk.
	Unwritable, Slow string
	// AuthenticationInvalid means that it cannot load its authentication-config.
	AuthenticationInvalid bool
	// IssuerFailure says why it cannot fetch the keys of an OpenID provider.
	IssuerFailure string
	// Skew is how far its clock is ahead of the observer's.
	Skew time.Duration
	// Since is when the observer first saw the member in this state.
	Since time.Time
}

// UnlistedMachine is a cluster.UnlistedMachine.
type UnlistedMachine struct {
	Name, MemberID string
	Joined         time.Time
}

// Failure is a lasting error.
type Failure struct {
	Error string    `json:"error"`
	Since time.Time `json:"since"`
}
