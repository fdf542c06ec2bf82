// Package problems finds what is wrong with a cluster. Find is a pure function; `wherry status`, `wherry why`, the alerts and the
// web page only show its result.
//
// Each object in trouble gets a Finding, which points to the finding that causes it. A finding without such a parent is a problem.
package problems

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"
	"unicode"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/api/ingresses/view"
	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/store"
)

// Facts is what the state does not contain.
type Facts struct {
	Members []Member
	// NoLeader means that the snapshot may be outdated.
	NoLeader bool
	// Nodes has the last heartbeats, by node.
	Nodes map[string]assignment.Vitals
	// Receivers has the receivers of alerts that fail, by the names of their Secrets.
	Receivers map[string]Failure
}

// Member is what a controld says about itself.
type Member struct {
	Name, Address          string
	Leader, Voter, Answers bool
	Version                string
	Level                  level.Level
	// Unwritable and Slow describe the trouble of its disk.
	Unwritable, Slow string
	// AuthenticationInvalid means that it cannot load its authentication-config.
	AuthenticationInvalid bool
	// Skew is how far its clock is ahead of the observer's.
	Skew time.Duration
	// Since is when the observer first saw the member in this state.
	Since time.Time
}

// Failure is a lasting error.
type Failure struct {
	Error string    `json:"error"`
	Since time.Time `json:"since"`
}

// Silence is the annotation that silences the problems of an object or a namespace: "true", or reasons with commas. On the
// ConfigMap of the settings, it applies to the members and to the cluster as a whole.
const Silence = "wherry.dev/silence"

// Members is the resource in the keys of members. The key without a name stands for the cluster.
const Members = "members"

// Finding is the trouble of one object.
type Finding struct {
	api.Key
	Kind string
	// Aspect tells the findings of one object apart. Unlike Reason, it stays the same while the trouble lasts.
	Aspect, Reason string
	Since          time.Time
	// Cause is a clause about the object. It names no detail of the parent, which a user may not be allowed to read.
	Cause string
	// Remedy is a shell command, and Advice introduces it.
	Advice, Remedy string
	Log            *wherryv1.ContainerLog
	Parent         *Finding
	// Critical means that something does not work. Quiet means that the state is intended, or too new to be a problem. Routine means
	// that the state is normal for some hours during maintenance.
	Critical, Quiet, Routine, Silenced bool
	// sources are the other objects from which Cause has details. A user who may not read them gets brief.
	sources []api.Key
	brief   string
	// detail is the finding of the pod from which a workload has taken its cause.
	detail *Finding
}

// Root returns the root cause.
func (f *Finding) Root() *Finding {
	for f.Parent != nil {
		f = f.Parent
	}
	return f
}

// under makes f a consequence of parent, unless parent is nil or is itself caused by f.
func (f *Finding) under(parent *Finding) *Finding {
	if parent != nil && f.Parent == nil && parent.Root() != f {
		f.Parent = parent
	}
	return f
}

func (f *Finding) critical() *Finding {
	f.Critical = true
	return f
}

func (f *Finding) about(aspect string) *Finding {
	f.Aspect = aspect
	return f
}

// run sets the remedy. The arguments are quoted for a shell, since users and nodes choose them.
func (f *Finding) run(advice, command string, args ...string) *Finding {
	var quoted []any
	for _, a := range args {
		if a == "" || strings.ContainsFunc(a, func(r rune) bool {
			return !unicode.IsLetter(r) &&
				!strings.ContainsRune("0123456789-_./:=,", r)
		}) {
			a = "'" + strings.ReplaceAll(clip(a), "'", `'\''`) + "'"
		}
		quoted = append(quoted, a)
	}
	f.Advice, f.Remedy = advice, fmt.Sprintf(command, quoted...)
	return f
}

// fix is like run for a command of wherry in the object's namespace.
func (f *Finding) fix(advice, command string, args ...string) *Finding {
	if f.Namespace != "" {
		command = "-n " + f.Namespace + " " + command
	}
	return f.run(advice, "wherry "+command, args...)
}

// target returns the object as an argument of wherry.
func (f *Finding) target() string { return cmp.Or(shortNames[f.Resource], f.Resource) + "/" + f.Name }

// The resources that Find reads.
const (
	pods         = "pods"
	nodes        = "nodes"
	services     = "services"
	claimsKey    = "persistentvolumeclaims"
	volumes      = "persistentvolumes"
	deployments  = "deployments.apps"
	replicaSets  = "replicasets.apps"
	statefulSets = "statefulsets.apps"
	daemonSets   = "daemonsets.apps"
	jobs         = "jobs.batch"
	cronJobs     = "cronjobs.batch"
	apiServices  = "apiservices.apiregistration.k8s.io"

	replicationControllers = "replicationcontrollers"
)

var shortNames = map[string]string{pods: "pod", nodes: "node", services: "service", claimsKey: "pvc", volumes: "pv",
	deployments: "deployment", statefulSets: "statefulset", daemonSets: "daemonset", jobs: "job", cronJobs: "cronjob",
	replicaSets: "replicaset", replicationControllers: "rc", view.Ingresses: "ingress"}

// clip makes a text one line of limited length.
func clip(text string) string {
	text = strings.Join(strings.FieldsFunc(strings.ToValidUTF8(text, "?"), func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }),
		" ")
	if short := fmt.Sprintf("%.500s", text); short != text {
		return short + "…"
	}
	return text
}

// The times for which a state may last before it is a problem: if its cause is known, and otherwise.
const (
	moment   = 15 * time.Second
	patience = 2 * time.Minute
)

// Report is the result of Find.
type Report struct {
	Facts
	Findings     []*Finding
	Certificates []*wherryv1.ServedCertificate
	// Counts has the numbers of nodes, pods and claims, by keys without a name.
	Counts     map[api.Key]*wherryv1.Count
	LastBackup time.Time
	of         map[api.Key][]*Finding
}

// finder holds the state of Find.
type finder struct {
	*Report
	snap *store.Snapshot
	now  time.Time
	// allNodes is sorted by name. events has the newest Event by namespace, UID and kind.
	allNodes []*corev1.Node
	events   map[[3]string]*api.Record
	// templates has the workloads of each namespace.
	templates map[string][]template
	// recovery is empty unless the cluster is being restored from its repository.
	recovery backupcatalog.Recovery
}

// Find returns the findings in a snapshot.
func Find(snap *store.Snapshot, facts Facts, now time.Time) *Report {
	f := &finder{Report: &Report{Facts: facts, Counts: map[api.Key]*wherryv1.Count{}, of: map[api.Key][]*Finding{}}, snap: snap, now: now,
		templates: map[string][]template{}}
	if facts.NoLeader {
		f.noLeader()
		return f.Report
	}
	f.recovery, _, _ = record.Read[backupcatalog.Recovery](snap, backupcatalog.RecoveryKey) // f.backups reports an error
	// Causes come before their consequences.
	for _, check := range []func(){f.nodes, f.members, f.clocks, f.upgrade, f.claims, f.pods, f.workloads, f.jobs, f.quotas, f.services,
		f.ingresses, f.extensions, f.deletions, f.backups, f.receivers} {
		check()
	}
	for _, one := range f.Findings {
		root := one.Root()
		root.Critical = root.Critical || one.Critical
		one.Silenced = one == root && f.silenced(one)
	}
	return f.Report
}

func (f *finder) silenced(one *Finding) bool {
	keys := []api.Key{one.Key, {Resource: "namespaces", Name: one.Namespace}}
	if one.Resource == Members {
		keys = []api.Key{settings.Key}
	}
	return slices.ContainsFunc(keys, func(key api.Key) bool {
		obj := f.snap.Lookup(key)
		return obj != nil && slices.ContainsFunc(strings.Split(obj.GetAnnotations()[Silence], ","), func(word string) bool {
			return strings.EqualFold(word, "true") || strings.EqualFold(strings.TrimSpace(word), one.Reason)
		})
	})
}

// draft returns a finding that is not part of the report yet.
func (f *finder) draft(key api.Key, reason string, since time.Time, cause string, args ...any) *Finding {
	one := &Finding{Key: key, Kind: "Member", Reason: reason, Since: since, Cause: clip(fmt.Sprintf(cause, args...))}
	if kind, ok := f.snap.Codec().Kinds().ByKey(key.Resource); ok {
		one.Kind = kind.Kind
	} else if key.Name == "" {
		one.Kind = "Cluster"
	}
	if since.IsZero() || since.After(f.now) {
		one.Since = f.now
	}
	return one
}

func (f *finder) record(one *Finding) *Finding {
	f.Findings, f.of[one.Key] = append(f.Findings, one), append(f.of[one.Key], one)
	return one
}

func (f *finder) add(key api.Key, reason string, since time.Time, cause string, args ...any) *Finding {
	return f.record(f.draft(key, reason, since, cause, args...))
}

// find returns the finding about an aspect of an object, or nil. The aspect "" is whether the object works at all.
func (f *finder) find(key api.Key, aspect string) *Finding {
	if i := slices.IndexFunc(f.of[key], func(one *Finding) bool { return one.Aspect == aspect }); i >= 0 {
		return f.of[key][i]
	}
	return nil
}

// recent reports whether a time is less than d ago. A time from a clock that is far ahead is not.
func (f *finder) recent(t time.Time, d time.Duration) bool {
	return f.now.Sub(t) < d && !wallclock.Ahead(t, f.now)
}

func (f *finder) count(resource, namespace string, ready bool) {
	key := api.Key{Resource: resource, Namespace: namespace}
	if f.Counts[key] == nil {
		f.Counts[key] = &wherryv1.Count{}
	}
	if f.Counts[key].Total++; ready {
		f.Counts[key].Ready++
	}
}

// event returns the newest Event about an object from the object's own namespace, or an empty Event. kind is a type, a reason,
// or "" for any Event.
func (f *finder) event(obj metav1.Object, kind string) *corev1.Event {
	if f.events == nil {
		f.events = map[[3]string]*api.Record{}
		for r := range f.snap.Scan("events", "", api.Key{}) {
			for _, kind := range []string{"", r.Index.Fields.Get("type"), r.Index.Fields.Get("reason")} {
				if key := [3]string{r.Namespace, r.Index.Fields.Get("involvedObject.uid"), kind}; f.events[key] == nil ||
					f.events[key].Revision <= r.Revision {
					f.events[key] = r
				}
			}
		}
	}
	if r := f.events[[3]string{cmp.Or(obj.GetNamespace(), metav1.NamespaceDefault), string(obj.GetUID()), kind}]; r != nil {
		return cmp.Or(get[*corev1.Event](f, r.Key), &corev1.Event{})
	}
	return &corev1.Event{}
}

// quote adds the message of an Event to the cause.
func (f *Finding) quote(e *corev1.Event) *Finding {
	if e.Message != "" {
		f.brief, f.Cause = f.Cause, clip(f.Cause+": "+messages.WithoutValues(e.Message))
		f.sources = append(f.sources, api.Key{Resource: "events", Namespace: e.Namespace})
	}
	return f
}

// get returns an object, or nil.
func get[T api.Object](f *finder, key api.Key) T {
	obj, _ := f.snap.Lookup(key).(T)
	return obj
}

// each yields the objects of a resource that are not being deleted.
func each[T api.Object](f *finder, resource, namespace string) iter.Seq2[api.Key, T] {
	return func(yield func(api.Key, T) bool) {
		for r := range f.snap.Scan(resource, namespace, api.Key{}) {
			if obj, err := store.Decode[T](f.snap, r); err == nil && !r.Index.Deleting && !yield(r.Key, obj) {
				return
			}
		}
	}
}

func keyOf(resource, namespace, name string) api.Key {
	return api.Key{Resource: resource, Namespace: namespace, Name: name}
}
