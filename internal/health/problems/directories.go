package problems

import (
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// fence is a directory on which no pod may start. Without a node, it applies to every node.
type fence struct {
	hostdirs.Directory
	why *Finding
}

// noteFences records the directories for which a restore keeps pods waiting.
func noteFences(s *search, namespace string, r *restorerecord.Restore) {
	for _, name := range r.Fences() {
		d, isDirectory := hostdirs.Parse(name)
		if !isDirectory {
			continue
		}
		key := directoryKey(namespace, name)
		why := s.failure(key)
		if why == nil {
			why = arrivingDirectory(s, key, d.Node)
			why.Since = r.Began
			s.add(why)
		}
		s.fences[namespace] = append(s.fences[namespace], fence{Directory: d, why: why})
	}
}

// arrivingDirectory describes a directory that is being restored on a node.
func arrivingDirectory(s *search, key api.Key, node string) *Finding {
	if down := s.failure(nodeKey(node)); down != nil {
		return &Finding{Key: key, Reason: "DirectoryAwaitsNode", Cause: "its restore waits for a node that is not available", Parent: down}
	}
	f := newNote(key, aspectWorking, "DirectoryArriving", "it is being restored, and its pods wait")
	f.suggest("Wait for the end", remedy.Wherry(key.Namespace, "get pods"))
	return f
}

// checkLostDirectories reports the directories for which the recovery of the cluster has not begun a restore yet.
func checkLostDirectories(s *search) {
	catalog, err := s.catalog()
	if err != nil || catalog == nil { // checkBackups reports the error
		return
	}
	for _, lost := range s.recovery.Directories {
		e := catalog.Find(lost.Series)
		if e == nil || !e.Named {
			continue
		}
		if lost.Node != "" && !s.exists(nodeKey(lost.Node)) { // the directory was only of use to that node
			continue
		}
		key := directoryKey(lost.Namespace, e.DataName())
		why := s.failure(key)
		if why == nil {
			why = s.add(lostDirectory(s, key, e))
		}
		s.fences[lost.Namespace] = append(s.fences[lost.Namespace], fence{Directory: lost.Directory, why: why})
	}
}

func lostDirectory(s *search, key api.Key, e *backupcatalog.Entry) *Finding {
	node := e.Node
	switch {
	case s.exists(nodeKey(node)):
	case e.NextNode() != "":
		node = e.NextNode()
	case len(s.allNodes) == 1 && !placement.Shunned(s.allNodes[0]):
		node = s.allNodes[0].Name
	default:
		return unplacedDirectory(s, key)
	}
	var subject metav1.Object = &metav1.ObjectMeta{Namespace: settings.Key.Namespace} // has the Events of directories without pods
	if users := e.LocalPods(); len(users) > 0 {
		subject = users[0]
	}
	failure := s.event(subject, "RestoreFailed")
	if failure.Message == "" {
		return arrivingDirectory(s, key, node)
	}
	f := &Finding{Key: key, Reason: "RestoreFailed", Cause: "its restore fails", Critical: true}
	f.suggest("The cluster keeps trying. Remove the cause, or choose another backup", listPoints(key.Namespace))
	f.quote(failure)
	return f
}

// unplacedDirectory describes a directory of a removed node, for which the recovery cannot choose another node.
func unplacedDirectory(s *search, key api.Key) *Finding {
	f := &Finding{Key: key, Reason: "DirectoryAwaitsNode", Cause: "its node has left the cluster, and none of its pods has another node"}
	f.suggest("It needs a node that works. Start one, or join another", joinNode())
	for _, n := range s.allNodes {
		if s.failure(nodeKey(n.Name)) == nil && !placement.Shunned(n) {
			f.suggest("Start its pods, and it returns on their node. Or choose the node, for example", restoreOn(s, key, n.Name))
			f.refine(f.Cause, nodeKey(n.Name)) // the remedy names the node
			break
		}
	}
	return f
}

// fenced returns the finding of a pod that waits for the restore of a directory, or nil.
func (t troubledPod) fenced() *Finding {
	var why *Finding
	for _, f := range t.search.fences[t.pod.Namespace] {
		onNode := f.Node == "" || f.Node == t.pod.Spec.NodeName
		if !onNode || !hostdirs.Uses(&t.pod.Spec, f.Path) {
			continue
		}
		if why == nil || why.Root().Quiet { // a restore that runs must not hide one that has failed
			why = f.why
		}
	}
	if why == nil {
		return nil
	}
	const cause = "it waits for the restore of a directory"
	return &Finding{Key: t.key, Reason: "DirectoryUnavailable", Since: t.stuckSince(), Cause: cause, Parent: why}
}

// DirectoriesAt returns the directories with findings that a key names. A path without a node stands for all nodes.
func (r *Report) DirectoriesAt(named api.Key) (keys []api.Key) {
	for key := range r.of {
		if key.Resource != Directories || key.Namespace != named.Namespace {
			continue
		}
		if d, _ := hostdirs.Parse(key.Name); key.Name == named.Name || d.Path == named.Name {
			keys = append(keys, key)
		}
	}
	slices.SortFunc(keys, func(a, b api.Key) int { return strings.Compare(a.Name, b.Name) })
	return keys
}

// lossNotedFor is how long the possible loss of a directory's files is noted.
const lossNotedFor = 7 * 24 * time.Hour

// loss is a sign that pods see fewer files than a backup has.
type loss struct {
	backup backupcatalog.Generation
	why    string
	since  time.Time
}

// noteEmptiedDirectory notes a loss. Only a person knows whether it is intended. all has the series of all directories.
func noteEmptiedDirectory(s *search, key api.Key, e *backupcatalog.Entry, all []*backupcatalog.Entry) {
	if !e.Named || len(e.Generations) == 0 || len(s.fences[key.Namespace]) > 0 {
		return
	}
	l := findLoss(s, e, all)
	if l.backup.Bytes == 0 || s.now.Sub(l.since) > lossNotedFor || hasReturned(s, e, l.backup) {
		return
	}
	cause := fmt.Sprintf("%s, so it may lack files of backup %s, which has %s", l.why, l.backup.ID, claims.FormatSize(l.backup.Bytes))
	f := s.add(newNote(key, aspectPredecessor, "DirectoryEmptied", cause))
	f.suggest("If files are missing, restore one of the points", listPoints(key.Namespace))
}

// findLoss returns zero if there is no sign of a loss.
func findLoss(s *search, e *backupcatalog.Entry, all []*backupcatalog.Entry) loss {
	newest := e.Generations[len(e.Generations)-1]
	if !e.Current() {
		for _, other := range all {
			isElsewhere := other.NamespaceUID == e.NamespaceUID && other.Directory.Path == e.Directory.Path && other.Node != e.Node
			if isElsewhere && other.Current() && other.Created.After(newest.Time) {
				return loss{backup: newest, why: "its pods now run on another node", since: other.Created}
			}
		}
		return loss{}
	}
	if joined := metadataOf(s.snap, nodeKey(e.Node)).GetCreationTimestamp().Time; joined.After(newest.Time) {
		return loss{backup: newest, why: "its node has joined the cluster anew", since: joined}
	}
	larger, _ := e.FarLarger(newest)
	for _, next := range e.Generations {
		if next.Time.After(larger.Time) {
			return loss{backup: larger, why: "it has shrunk to " + claims.FormatSize(newest.Bytes), since: next.Time}
		}
	}
	return loss{}
}

// hasReturned reports whether a directory has been restored since a backup, to that backup or to an earlier point.
func hasReturned(s *search, e *backupcatalog.Entry, backup backupcatalog.Generation) bool {
	log, _ := restorerecord.Load(s.snap, e.Namespace()) // checkRestores reports the error
	returns := func(step restorerecord.Step) bool {
		return step.Done && step.Copy.Name() == e.DataName() && !step.Copy.Time.After(backup.Time)
	}
	return log.Find(func(r *restorerecord.Restore) bool {
		return r.Began.After(backup.Time) && slices.ContainsFunc(r.Plan.Steps, returns)
	}) != nil
}
