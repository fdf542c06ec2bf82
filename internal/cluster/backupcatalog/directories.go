package backupcatalog

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// Directory is what a series knows of a directory on its node.
type Directory struct {
	Namespace string `json:"namespace"`
	Path      string `json:"path"`
	// Mount is the mount point of the file system from which the last backup was read.
	Mount string `json:"mount,omitempty"`
}

// workloadResources has the resources with pod templates that outlast their pods.
var workloadResources = []string{"deployments.apps", "statefulsets.apps", "daemonsets.apps", "cronjobs.batch", "jobs.batch"}

// annotated yields the objects that may have the annotation podspec.BackupDirectories, and decodes no other object.
func annotated(s *store.Snapshot, namespace string, resources ...string) iter.Seq[api.Object] {
	return func(yield func(api.Object) bool) {
		var message []byte
		for _, resource := range resources {
			for r := range s.Scan(resource, namespace, api.Key{}) {
				message = r.AppendTo(message[:0])
				if !bytes.Contains(message, []byte(podspec.BackupDirectories)) {
					continue
				}
				if obj := s.Lookup(r.Key); obj != nil && !yield(obj) {
					return
				}
			}
		}
	}
}

// HostPath is a path of a node that the pods of a namespace mount.
type HostPath struct{ Namespace, Path string }

// Named returns the directories that pods and templates name for backups, each with its pods on existing nodes. An empty namespace
// stands for all.
func Named(s *store.Snapshot, namespace string) map[HostPath][]*corev1.Pod {
	named := map[HostPath][]*corev1.Pod{}
	for obj := range annotated(s, namespace, append([]string{"pods"}, workloadResources...)...) {
		template := savedobjects.TemplateOf(obj)
		var placed []*corev1.Pod
		if pod, isPod := obj.(*corev1.Pod); isPod && hasNode(s, pod.Spec.NodeName) {
			placed = append(placed, pod)
		}
		for _, dir := range podspec.DirectoriesOf(template.Annotations, &template.Spec) {
			at := HostPath{Namespace: obj.GetNamespace(), Path: dir}
			named[at] = append(named[at], placed...)
		}
	}
	return named
}

func hasNode(s *store.Snapshot, name string) bool {
	_, exists := s.Get(api.Key{Resource: "nodes", Name: name})
	return exists
}

// attachDirectories connects each directory that is backed up with its open series, or with a new series. Only a pod begins a series,
// because Pod Security does not refuse templates. A template keeps the series going while no pod exists.
func (c *Catalog) attachDirectories(s *store.Snapshot) {
	named := Named(s, "")
	open := c.openSeries()
	for at, pods := range named {
		for _, pod := range pods {
			if series := c.newSeries(s, at, pod); open[series.VolumeUID] == nil {
				open[series.VolumeUID] = &Entry{Series: series}
				c.Entries = append(c.Entries, open[series.VolumeUID])
			}
		}
	}
	all := c.Directories()
	for _, e := range all {
		pods, isNamed := named[HostPath{Namespace: e.Directory.Namespace, Path: e.Directory.Path}]
		e.Named = isNamed && namespaceOf(s, e.Directory.Namespace).UID == e.NamespaceUID
		e.Pods = pods
		e.attached = e.Named && !e.Closed && hasNode(s, e.Node) && !e.hasMoved(all)
	}
	for _, e := range all {
		e.attached = e.attached && !slices.ContainsFunc(all, e.isPartOf)
		if e.attached {
			namespace := namespaceOf(s, e.Directory.Namespace)
			e.Fenced = slices.ContainsFunc(hostdirs.Fenced(namespace, e.Node), func(dir string) bool {
				return beneath.Overlap(dir, e.Directory.Path)
			})
			c.schedule(e)
			e.overrideSchedule(namespace.Annotations[claims.BackupSchedule])
		}
	}
	c.Entries = slices.DeleteFunc(c.Entries, func(e *Entry) bool { return !e.Current() && !e.Stored })
}

// namespaceOf returns a namespace, which is empty if it does not exist.
func namespaceOf(s *store.Snapshot, name string) *corev1.Namespace {
	namespace, _ := s.Lookup(api.Key{Resource: "namespaces", Name: name}).(*corev1.Namespace)
	return cmp.Or(namespace, &corev1.Namespace{})
}

// newSeries returns the next series for a directory on the node of a pod.
func (c *Catalog) newSeries(s *store.Snapshot, at HostPath, pod *corev1.Pod) Series {
	series := Series{
		Directory:    &Directory{Namespace: at.Namespace, Path: at.Path},
		Node:         pod.Spec.NodeName,
		NamespaceUID: namespaceOf(s, at.Namespace).UID,
		Created:      pod.CreationTimestamp.Time,
	}
	sum := sha256.Sum256(fmt.Appendln(nil, series.NamespaceUID, series.DataName()))
	series.VolumeUID = types.UID(hex.EncodeToString(sum[:12]))
	isSeparator := func(r rune) bool { return !strings.ContainsRune("abcdefghijklmnopqrstuvwxyz0123456789", r) }
	label := strings.Join(strings.FieldsFunc(strings.ToLower(series.DataName()), isSeparator), "-")
	series.Name = c.unusedName(at.Namespace, label, series.VolumeUID)
	return series
}

// hasMoved reports whether the pods that name the directory of e run on other nodes, or have last run there.
func (e *Entry) hasMoved(all []*Entry) bool {
	if len(e.Pods) > 0 {
		return len(e.LocalPods()) == 0
	}
	lastSeen := func(e *Entry) time.Time { return wallclock.Later(e.Created, e.Backup.Tried) }
	return slices.ContainsFunc(all, func(other *Entry) bool {
		isSame := other.NamespaceUID == e.NamespaceUID && other.Directory.Path == e.Directory.Path
		return isSame && other.Node != e.Node && lastSeen(other).After(lastSeen(e))
	})
}

// isPartOf reports whether the backups of another directory of the namespace contain the directory of e.
func (e *Entry) isPartOf(other *Entry) bool {
	isNeighbor := other != e && other.attached && other.Node == e.Node && other.NamespaceUID == e.NamespaceUID
	return isNeighbor && beneath.Within(e.Directory.Path, other.Directory.Path)
}

// LocalPods returns the Pods that are on the series' node.
func (e *Entry) LocalPods() []*corev1.Pod {
	return filter.Slice(e.Pods, func(pod *corev1.Pod) bool { return pod.Spec.NodeName == e.Node })
}

// NextNode returns the node of one of the Pods, or "". It skips pods that are being deleted: a tainted node can keep these for good.
func (e *Entry) NextNode() string {
	for _, pod := range e.Pods {
		if pod.DeletionTimestamp == nil {
			return pod.Spec.NodeName
		}
	}
	return ""
}

// Written returns the paths of nodes to which pods and workloads write. An empty namespace stands for all.
func Written(s *store.Snapshot, namespace string) map[HostPath]bool {
	written := map[HostPath]bool{}
	for _, resource := range append([]string{"pods"}, workloadResources...) {
		for r := range s.Scan(resource, namespace, api.Key{}) {
			if template := savedobjects.TemplateOf(s.Lookup(r.Key)); template != nil {
				for _, name := range hostdirs.Written(&template.Spec) {
					written[HostPath{Namespace: r.Namespace, Path: name}] = true
				}
			}
		}
	}
	return written
}

// maxOmitted limits the result of Omitted.
const maxOmitted = 500

// Omitted returns the paths of nodes to which pods and workloads write, and which none of them names for backups. An empty namespace
// stands for all.
func Omitted(s *store.Snapshot, namespace string) []*wherryv1.OmittedPath {
	written := Written(s, namespace)
	if len(written) == 0 {
		return nil
	}
	named := Named(s, namespace)
	var omitted []*wherryv1.OmittedPath
	for at := range written {
		if !at.isWithin(named) {
			omitted = append(omitted, &wherryv1.OmittedPath{Namespace: at.Namespace, Path: at.shortPath()})
		}
	}
	slices.SortFunc(omitted, func(a, b *wherryv1.OmittedPath) int {
		return cmp.Or(strings.Compare(a.GetNamespace(), b.GetNamespace()), strings.Compare(a.GetPath(), b.GetPath()))
	})
	return omitted[:min(len(omitted), maxOmitted)]
}

// shortPath returns the path as valid UTF-8 of limited length. A template may have any path.
func (p HostPath) shortPath() string { return fmt.Sprintf("%.1024s", strings.ToValidUTF8(p.Path, "?")) }

func (p HostPath) isWithin(named map[HostPath][]*corev1.Pod) bool {
	// path.Dir would clean each of up to 500 parents, which takes seconds for the paths of one template.
	for dir := p.shortPath(); dir != ""; dir = dir[:max(strings.LastIndexByte(dir, '/'), 0)] {
		if _, found := named[HostPath{Namespace: p.Namespace, Path: dir}]; found {
			return true
		}
	}
	return false
}
