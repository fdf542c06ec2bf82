package updatepoints

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// planTimeout limits a plan, for which a node measures the directories.
const planTimeout = 15 * time.Minute

// Plan says what a point has. It has the data of the updated services, and of all services that they use: an application
// migrates its database too.
type Plan struct {
	// Updated has the names of the workloads that get other images, as far as data are at stake.
	Updated []string
	// Stops has the workloads that must not run while the point is made. The caller stops them.
	Stops    []api.Object
	Warnings []string

	namespace    string
	namespaceUID types.UID
	members      []*service
	claims       []string
	directories  []hostdirs.Directory
	// returning has the members whose objects belong to the data. After a restore of the cluster's state, some may be older.
	returning []*service
}

// Data returns the names of the claims, and the paths of the directories. Without data, no point is needed.
func (p *Plan) Data() []string {
	names := slices.Clone(p.claims)
	for _, d := range p.directories {
		names = append(names, d.Path)
	}
	return names
}

// Plan returns the plan for the next versions of some workloads, as in projects.VersionOf. It changes nothing, and fails if the point
// is known to fail.
func (m Maker) Plan(ctx context.Context, namespace string, versions map[string]string) (*Plan, error) {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()
	snap, err := m.snapshot(ctx)
	if err != nil {
		return nil, err
	}
	l, err := Load(snap, namespace)
	if err != nil {
		return nil, err
	}
	all, err := l.services(snap)
	if err != nil {
		return nil, err
	}
	p := &Plan{namespace: namespace, namespaceUID: l.NamespaceUID}
	for _, s := range all {
		s.unwanted = s.removed && versions[s.GetName()] == ""
		s.mentioned = s.mentionedHosts()
	}
	updated := filter.Slice(all, func(s *service) bool {
		next, given := versions[s.GetName()]
		return given && next != projects.VersionOf(s.template())
	})
	p.members = withDependencies(all, updated...)
	if err := m.planClaims(ctx, snap, p); err != nil {
		return nil, err
	}
	if err := m.planDirectories(ctx, snap, p); err != nil {
		return nil, err
	}
	for _, s := range updated {
		if slices.ContainsFunc(withDependencies(all, s), p.isWriter) {
			p.Updated = append(p.Updated, s.GetName())
		}
	}
	// A restore creates the missing members, and must not bring back a service that was renamed long ago.
	p.members = filter.Slice(all, func(s *service) bool { return slices.Contains(p.members, s) || p.isWriter(s) && !s.unwanted })
	p.warnOfUnrelated(all)
	for _, s := range filter.Slice(p.members, p.mustStop) {
		p.Stops = append(p.Stops, s.Object)
	}
	for _, s := range p.members {
		if s.isOutdated(snap) {
			p.leaveOut("the former image of service "+s.GetName(), "another version has written its data since")
		} else {
			p.returning = append(p.returning, s)
		}
	}
	return p, nil
}

// warnOfUnrelated names the services with data that have no known relation to the members. A configuration file may still name one.
func (p *Plan) warnOfUnrelated(all []*service) {
	var names []string
	for _, s := range all {
		hasData := len(s.claims())+len(hostdirs.Written(&s.template().Spec)) > 0
		isRelated := slices.Contains(p.members, s) || slices.ContainsFunc(p.members, s.uses)
		if hasData && !isRelated && !s.unwanted {
			names = append(names, s.GetName())
		}
	}
	if len(names) > 0 && len(p.members) > 0 {
		p.leaveOut("the data of "+strings.Join(names, ", "), "no updated service names them in `depends_on`, `environment` or `command`")
	}
}

func withDependencies(all []*service, first ...*service) []*service {
	found := slices.Clone(first)
	for i := 0; i < len(found); i++ { // the list grows
		found = append(found, filter.Slice(all, func(s *service) bool { return found[i].uses(s) && !slices.Contains(found, s) })...)
	}
	return found
}

func (p *Plan) claimsOf(s *service) []string {
	return filter.Slice(p.claims, func(name string) bool { return slices.Contains(s.claims(), name) })
}

func (p *Plan) writesDirectory(s *service) bool {
	return slices.ContainsFunc(p.directories, func(d hostdirs.Directory) bool { return hostdirs.Writes(&s.template().Spec, d.Path) })
}

func (p *Plan) isWriter(s *service) bool { return len(p.claimsOf(s)) > 0 || p.writesDirectory(s) }

// mustStop reports whether the point would be inconsistent if a service ran. The snapshot of a single claim is crash-consistent.
func (p *Plan) mustStop(s *service) bool {
	if s.removed {
		return false
	}
	return slices.Contains(p.Updated, s.GetName()) || len(p.claimsOf(s)) > 1 || p.writesDirectory(s)
}

func (p *Plan) leaveOut(what, why string) {
	if warning := fmt.Sprintf("no restore point before the update has %s, because %s", what, why); !slices.Contains(p.Warnings, warning) {
		p.Warnings = append(p.Warnings, warning)
	}
}

func (m Maker) planClaims(ctx context.Context, snap *store.Snapshot, p *Plan) error {
	for _, s := range p.members {
		for _, name := range s.claims() {
			switch v := (rollback.Workload{Object: s.Object}).VolumeOf(name, snap.Lookup); {
			case v == nil, slices.Contains(p.claims, name):
			case claims.LocalNode(v) == "":
				p.leaveOut("volume "+name, "it is on other storage")
			default:
				if err := m.checkSnapshot(ctx, snap, v); err != nil {
					return fmt.Errorf("volume %s: %w", name, err)
				}
				p.claims = append(p.claims, name)
			}
		}
	}
	return nil
}

func (m Maker) checkSnapshot(ctx context.Context, snap *store.Snapshot, v *corev1.PersistentVolume) error {
	claim := v.Spec.ClaimRef
	switch {
	case !rollback.NodeReady(claims.Home(v), snap.Lookup):
		return fmt.Errorf("its node %s is not ready", claims.Home(v))
	case claims.Fenced(v) || claims.TransferOf(v).Active():
		return errors.New("it is being moved or restored")
	case claims.HoldOf(v).Unsettled() && !claims.HoldOf(v).New:
		return errors.New("it is waiting until its newest data are known")
	case isServed(snap):
		return m.API.CheckCreate(ctx, snapshots.Object(snapshots.New(claim.Namespace, "update-check", claim.Name)))
	case !snapshots.Defined(snap) && settings.Read(snap).VolumeSnapshots == settings.SnapshotsOff:
		return errors.New("the setting volume-snapshots forbids snapshots")
	default:
		return nil
	}
}

// isServed reports whether the API takes VolumeSnapshots.
func isServed(snap *store.Snapshot) bool {
	_, served := snap.Codec().Kinds().ByKey(snapshots.Resource)
	return served && snapshots.Defined(snap)
}

// allowsHostPaths reports whether Pod Security lets the pods of a namespace mount paths of a node.
func allowsHostPaths(snap *store.Snapshot, name string) bool {
	namespace := snap.Lookup(api.Key{Resource: "namespaces", Name: name})
	if namespace == nil {
		return false
	}
	level, own := namespace.GetLabels()["pod-security.kubernetes.io/enforce"]
	if !own {
		level = settings.Read(snap).DefaultPodSecurityLevel
	}
	return level == "privileged"
}

// planDirectories adds the directories that backups would have. Other paths, such as a library of films, are not the project's own.
func (m Maker) planDirectories(ctx context.Context, snap *store.Snapshot, p *Plan) error {
	nodeOf := map[string]string{}
	var written []string
	for _, s := range p.members {
		t := s.template()
		written = append(written, hostdirs.Written(&t.Spec)...)
		for _, path := range podspec.DirectoriesOf(t.Annotations, &t.Spec) {
			nodeOf[path] = t.Spec.NodeSelector[corev1.LabelHostname]
		}
		writable := podspec.WritableMounts(&t.Spec)
		for _, v := range t.Spec.Volumes {
			if v.NFS != nil && writable[v.Name] {
				p.leaveOut("volume "+v.Name, "it is on other storage")
			}
		}
	}
	for _, path := range slices.Compact(slices.Sorted(slices.Values(written))) { // parents come first
		_, hasNode := snap.Get(api.Key{Resource: "nodes", Name: nodeOf[path]})
		switch {
		case slices.ContainsFunc(p.directories, func(d hostdirs.Directory) bool { return beneath.Within(path, d.Path) }):
		case nodeOf[path] == "":
			p.leaveOut(path, "backups leave it out too")
		case !allowsHostPaths(snap, p.namespace): // Pod Security refuses pods, but a template can name any path
			p.leaveOut(path, "Pod Security gives the project no paths of the node")
		case !hasNode:
			p.leaveOut(path, "its node was removed")
		default:
			if err := m.planDirectory(ctx, p, hostdirs.Directory{Node: nodeOf[path], Path: path}); err != nil {
				return err
			}
		}
	}
	return nil
}

func (m Maker) planDirectory(ctx context.Context, p *Plan, d hostdirs.Directory) error {
	obstacle, err := m.copyDirectory(ctx, p.namespace, d.Node, &internalv1.CopyDirectoryRequest{Path: d.Path, ValidateOnly: true})
	if obstacle != "" {
		p.leaveOut(d.Path, obstacle)
	} else {
		p.directories = append(p.directories, d)
	}
	return err
}
