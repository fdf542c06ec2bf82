package problems

import (
	"fmt"
	"strings"
	"time"
	"unicode"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

// Finding is the trouble of one object.
type Finding struct {
	api.Key
	Kind string
	// Aspect tells the findings of one object apart. Unlike Reason, it stays the same while the
	// trouble lasts.
	Aspect Aspect
	Reason string
	// Since is when the trouble began. A rule leaves it zero if no object records the time.
	Since time.Time
	// Cause is a clause about the object. It names no detail of the parent, which a user may not be
	// allowed to read.
	Cause string
	// Advice introduces Remedy, which may be nil if the finding has a parent.
	Advice string
	Remedy *remedy.Remedy
	Log    *wherryv1.ContainerLog
	Parent *Finding

	// Critical means that something does not work.
	Critical bool
	// Quiet means that the state is intended, or too new to be a problem.
	Quiet bool
	// Routine means that the state is normal for some hours during maintenance.
	Routine  bool
	Silenced bool

	// note means that `wherry status` mentions the finding although it is quiet.
	note bool
	// sources are the other objects from which Cause has details. A user who may not read them gets brief.
	sources []api.Key
	brief   string
	// unverified replaces the advice and the remedy for some users, unless it is nil.
	unverified *unverifiedRemedy
	// detail is the finding of the pod from which a workload has taken its cause.
	detail *Finding
	// part is what the object is to a Compose project.
	part part
	// container is the container in trouble, if that is known.
	container string
	// checkOutput has the last lines of a failing probe's command, from an Event.
	checkOutput []string
	// outdated means that the pod is of an earlier revision than its workload.
	outdated bool
	// spare means that the finding is quiet only while nothing needs its Service.
	spare bool
	// awaited is the Service for which the pod waits, if any.
	awaited api.Key
	// keyPairs are the Secrets of which one causes the trouble, if only a certificate does.
	keyPairs []api.Key
	// refusal is why admission refuses a workload's pods.
	refusal messages.Refusal
}

// unverifiedRemedy is the remedy for a user who may not read all of sources. It does not reveal whether they exist.
type unverifiedRemedy struct {
	sources []api.Key
	advice  string
	remedy  *remedy.Remedy
}

// Aspect is a respect in which an object can be in trouble.
type Aspect string

const (
	// aspectWorking is whether the object works at all. It is the default.
	aspectWorking Aspect = ""

	// Of machines. Ingresses have a config and a network too.
	aspectClock     Aspect = "clock"
	aspectConfig    Aspect = "config"
	aspectCordon    Aspect = "cordon"
	aspectDisk      Aspect = "disk"
	aspectFault     Aspect = "fault"
	aspectIssuer    Aspect = "issuer"
	aspectKey       Aspect = "key"
	aspectMemory    Aspect = "memory"
	aspectNetwork   Aspect = "network"
	aspectProcesses Aspect = "processes"
	aspectSnapshots Aspect = "snapshots"
	aspectVolumes   Aspect = "volumes"

	// Of the cluster.
	aspectFailover Aspect = "failover"
	aspectMembers  Aspect = "members"
	aspectNodes    Aspect = "nodes"
	aspectUpgrade  Aspect = "upgrade"

	// Of claims. The cluster's state has backups too, and nodes have space for claims.
	aspectBackup    Aspect = "backup"
	aspectDrill     Aspect = "drill"
	aspectGrowth    Aspect = "growth"
	aspectReplica   Aspect = "replica"
	aspectRetention Aspect = "retention"
	aspectSpace     Aspect = "space"
	aspectRestore   Aspect = "restore"
	aspectTransfer  Aspect = "transfer"

	// Of notes. The name of a volume follows aspectUnclaimed.
	aspectPredecessor Aspect = "predecessor"
	aspectUnclaimed   Aspect = "unclaimed "

	// Of other objects.
	aspectAddress     Aspect = "address"
	aspectCertificate Aspect = "certificate"
	aspectCreation    Aspect = "creation"
	aspectDeletion    Aspect = "deletion"
	aspectResult      Aspect = "result"
	aspectRollback    Aspect = "rollback"
	aspectSchedule    Aspect = "schedule"
)

// ReasonScaledToZero is the reason of a workload that was stopped. It is a problem only if something
// needs it.
const ReasonScaledToZero = "ScaledToZero"

// The reasons by which one rule recognizes the findings of another.
const (
	reasonAPIDown       = "APIDown"
	reasonClaimDamaged  = "ClaimDamaged"
	reasonCrashLoop     = "CrashLoop"
	reasonInvalidConfig = "InvalidConfig"
	reasonNodeLost      = "NodeLost"
	reasonNotStarting   = "NotStarting"
	reasonNotReady      = "NotReady"
	reasonPodsRefused   = "PodsRefused"
)

// Root returns the root cause.
func (f *Finding) Root() *Finding {
	for f.Parent != nil {
		f = f.Parent
	}
	return f
}

// blame makes f a consequence of cause. It does nothing if cause is nil, if f has a parent already, or
// if f is itself the root of cause.
func (f *Finding) blame(cause *Finding) {
	if cause != nil && f.Parent == nil && cause.Root() != f {
		f.Parent = cause
	}
}

// suggest replaces the advice and the remedy.
func (f *Finding) suggest(advice string, command *remedy.Remedy) {
	f.Advice = advice
	f.Remedy = command
}

// refine replaces the cause with a text that has details from another object.
func (f *Finding) refine(cause string, source api.Key) {
	f.brief = clip(f.Cause)
	f.Cause = clip(cause)
	f.sources = append(f.sources, source)
}

// quote adds the message of an Event to the cause.
func (f *Finding) quote(e *corev1.Event) {
	if e.Message != "" {
		f.refine(f.Cause+": "+messages.WithoutValues(e.Message), keyOf(events, e.Namespace, ""))
	}
}

// firstOfGroup makes one problem of several findings with the same cause, by the key of that cause.
type firstOfGroup[K comparable] map[K]*Finding

// add makes f a consequence of the first finding that was added to its group.
func (g firstOfGroup[K]) add(group K, f *Finding) {
	if g[group] == nil {
		g[group] = f
	}
	f.blame(g[group])
}

// OneLine makes an untrusted text one printable line.
func OneLine(text string) string {
	blank := func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }
	return strings.Join(strings.FieldsFunc(strings.ToValidUTF8(text, "?"), blank), " ")
}

// clip makes a text one line of limited length.
func clip(text string) string {
	line := OneLine(text)
	if short := fmt.Sprintf("%.500s", line); short != line {
		return short + "…"
	}
	return line
}
