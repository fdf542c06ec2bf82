package deploy

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
	"github.com/wherry-project/wherry/internal/settings"
)

// plan is what Up is going to do. Making it changes nothing but the node's images.
type plan struct {
	*Project
	*state
	file    *project.Project
	options UpOptions
	// oneOff is the service that Run starts in a pod of its own. Its workload stays as it is.
	oneOff string
	// publishes means that the one-off pod has host ports.
	publishes bool

	// home is the project's node. candidates has the nodes that can run the pods now, and node is the first candidate.
	home       string
	candidates []*corev1.Node
	// addressPool means that load balancers get addresses of their own, and foreignBalancers that Wherry provides no load balancers.
	addressPool, foreignBalancers bool

	node   *corev1.Node
	local  bool // the node is this machine
	domain string
	images map[string]translate.Image
	logins *logins

	backups *backupPlan
	// files replaces the saved files of the project, unless it is nil.
	files savedFiles

	// result has the selected services, and full all services.
	result, full *translate.Result
	// existing has the selected workloads that NoRecreate leaves as they are. They are not in result.
	existing []*workload
	// support has all objects but the workloads and the claims.
	support []*object
	wanted  []*workload
	// obsolete has the workloads to remove before any starts. Up does not touch the retained workloads.
	obsolete, retained []*workload
	fills              []fill
	refusals           Refusals
	warnings           []string
	shown              []access
}

// newPlan reads the state and chooses the node.
func (p *Project) newPlan(ctx context.Context, file *project.Project, o UpOptions) (*plan, error) {
	s, err := p.store.read(ctx)
	if err != nil {
		return nil, err
	}
	if s.stored == nil {
		p.rebuildRecord(s)
	}
	if o.Skip == nil {
		o.Skip = filter.Slice(s.record.Skip, func(name string) bool {
			_, exists := file.AllServices()[name]
			return exists && !slices.Contains(o.Services, name)
		})
	}
	o.WithoutDockerSocket = cmp.Or(o.WithoutDockerSocket, &s.record.WithoutDockerSocket)
	o.Replicated = cmp.Or(o.Replicated, new(s.record.Replicated))
	pl := &plan{Project: p, state: s, file: file, options: o, images: map[string]translate.Image{}}
	if err := pl.chooseNodes(ctx); err != nil {
		return nil, err
	}
	pl.local = p.Host.is(pl.node)
	if pl.replicated() {
		cluster, _, err := p.clusterSettings(ctx)
		if err != nil {
			return nil, err
		}
		pl.foreignBalancers = cluster.LoadBalancer == settings.LoadBalancerNone
		pl.addressPool = cluster.LoadBalancerAddresses != ""
	}
	pl.logins = p.loginsOf(s)
	pl.translate(false)
	pl.backups = planBackups(pl)
	if len(pl.full.SharedNamespaces) > 0 {
		pl.domain, err = p.ClusterDomain(ctx)
	}
	return pl, err
}

func (p *plan) translate(draft bool) {
	opts := p.options.TranslateOptions()
	opts.Namespace = p.Namespace
	opts.Node = p.home
	opts.AddressPool = p.addressPool
	opts.NodeAddress = address(p.node)
	opts.Architecture = p.node.Status.NodeInfo.Architecture
	opts.Local = p.local
	opts.ClusterDomain = p.domain
	opts.Images = p.images
	opts.Draft = draft
	opts.Choices = p.record.Choices
	if p.backups != nil { // the first translation only finds the mounts
		opts.BackedUp = p.backups.included()
	}
	for _, name := range slices.Sorted(maps.Keys(p.claims)) {
		opts.Claims = append(opts.Claims, *p.claims[name])
	}
	p.full = translate.Project(p.file, opts)
	p.options.SetDefaultSize(p.full)
	// A service cannot leave a shared pod without its neighbours.
	selected := slices.Clone(p.options.Services)
	for _, w := range p.workloads {
		for _, s := range w.Services {
			if w.has(p.options.Services...) {
				selected = append(selected, s.Name)
			}
		}
	}
	p.result = p.full.Only(selected, !p.options.NoDeps)
	if p.options.NoRecreate {
		p.separateExisting()
	}
}

// arrange turns the translation into the objects to write, and sorts the cluster's workloads by their fate.
func (p *plan) arrange() error {
	p.support = nil
	p.wanted = nil
	typed := slices.Concat(p.result.Networks, p.loginSupport())
	if p.files != nil {
		typed = append(typed, p.files.secret(p.scope))
	}
	for _, t := range p.result.Workloads {
		if p.runsOneOff(t) {
			typed = append(typed, oneOffSupport(t)...)
			continue
		}
		typed = append(typed, t.Support...)
		w, err := p.workloadOf(t)
		if err != nil {
			return err
		}
		p.wanted = append(p.wanted, w)
	}
	for _, t := range typed {
		o, err := hashed(t)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(p.support, func(other *object) bool { return keyOf(other) == keyOf(o) }) {
			p.support = append(p.support, o)
		}
	}
	p.obsolete = filter.Slice(p.workloads, p.isObsolete)
	p.retained = filter.Slice(p.workloads, func(w *workload) bool { return !slices.Contains(p.obsolete, w) && p.successor(w) == nil })
	return nil
}

func (p *plan) runsOneOff(t translate.Workload) bool {
	return slices.ContainsFunc(t.Services, func(s translate.Service) bool { return s.Name == p.oneOff })
}

func (p *plan) known() []string { return slices.Collect(maps.Keys(p.file.AllServices())) }

// isObsolete reports whether a workload is an orphan to remove, or has a service that is to run in another workload.
func (p *plan) isObsolete(live *workload) bool {
	if p.options.RemoveOrphans && !live.has(p.known()...) {
		return true
	}
	return slices.ContainsFunc(live.Services, func(s service) bool {
		w, _ := find(p.wanted, s.Name)
		return w != nil && w.key() != live.key()
	})
}

// successor returns the wanted workload with the key of a live one, or nil.
func (p *plan) successor(live *workload) *workload {
	for _, w := range p.wanted {
		if w.key() == live.key() {
			return w
		}
	}
	return nil
}

// predecessor returns the live workload that a wanted one updates, or nil.
func (p *plan) predecessor(w *workload) *workload {
	if live := p.workload(w.key()); !slices.Contains(p.obsolete, live) {
		return live
	}
	return nil
}

// replacesPods reports whether a wanted workload gets other pods than it has.
func (p *plan) replacesPods(w *workload) bool {
	live := p.predecessor(w)
	return live == nil || live.hash() != w.hash()
}

// newTemplates returns the workloads whose pods are new, with that of a one-off pod.
func (p *plan) newTemplates() ([]*workload, error) {
	all := filter.Slice(p.wanted, p.replacesPods)
	t, _, found := p.result.Find(p.oneOff)
	if !found {
		return all, nil
	}
	w, err := p.workloadOf(t)
	return append(all, w), err
}

// workloadOf adds to a translated workload what later commands need.
func (p *plan) workloadOf(t translate.Workload) (*workload, error) {
	typed := t.Object.DeepCopyObject().(translate.Object)
	var d description
	var template *corev1.PodTemplateSpec
	var immutable any // a change of which needs new pods
	switch o := typed.(type) {
	case *appsv1.Deployment:
		d.Replicas = int(ptr.Deref(o.Spec.Replicas, 1))
		template = &o.Spec.Template
		immutable = template
	case *batchv1.Job:
		d.Replicas = int(ptr.Deref(o.Spec.Parallelism, 1))
		template = &o.Spec.Template
		immutable = &o.Spec
	default:
		return nil, fmt.Errorf("service %s has become a %T", t.Name, typed)
	}
	if p.needsLogin(t) {
		template.Spec.ImagePullSecrets = append(template.Spec.ImagePullSecrets, corev1.LocalObjectReference{Name: loginsSecret})
	}
	hash, err := hashOf(immutable)
	if err != nil {
		return nil, err
	}
	metav1.SetMetaDataAnnotation(&template.ObjectMeta, hashKey, hash)
	metav1.SetMetaDataLabel(&template.ObjectMeta, projects.ProjectLabel, p.scope.label())
	for _, s := range t.Services {
		alias := p.file.Services[s.Name].ContainerName
		d.Services = append(d.Services, service{Name: s.Name, Container: s.Container, Alias: alias, Unhealthy: s.UnhealthyAfter})
	}
	all, _, _ := p.full.Find(t.Services[0].Name) // --no-deps must not change the object
	for _, on := range all.DependsOn {
		d.DependsOn = append(d.DependsOn, dependency{
			Service:   on.Service,
			Condition: on.Condition,
			Optional:  !on.Required,
			Restart:   on.Restart,
		})
	}
	text, err := json.Marshal(d)
	if err != nil {
		return nil, err
	}
	typed.SetAnnotations(merged(typed.GetAnnotations(), map[string]string{servicesAnnotation: string(text)}))
	o, err := hashed(typed)
	if err != nil {
		return nil, err
	}
	return parseWorkload(o)
}

func hashOf(v any) (string, error) {
	text, err := json.Marshal(v)
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:12]), err
}

// hashed returns an object as the API will store it, with its hash.
func hashed(typed translate.Object) (*object, error) {
	if secret, ok := typed.(*corev1.Secret); ok && len(secret.StringData) > 0 {
		stored := secret.DeepCopy()
		stored.StringData = nil
		stored.Data = map[string][]byte{}
		maps.Copy(stored.Data, secret.Data)
		for name, value := range secret.StringData {
			stored.Data[name] = []byte(value)
		}
		typed = stored
	}
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(typed)
	if err != nil {
		return nil, err
	}
	delete(fields, "status")
	o := &object{Object: fields}
	hash, err := hashOf(fields)
	o.SetLabels(merged(o.GetLabels(), map[string]string{hashKey: hash})) // the ingress warns of annotations that it does not know
	return o, err
}

// differs reports whether an object has to be written: it is missing, the file has changed, or someone has edited it.
func (p *plan) differs(o *object) bool {
	live := p.objects[keyOf(o)]
	return live == nil || !contains(live.Object, o.Object)
}

// contains reports whether live has all values that want sets. The API adds defaults.
func contains(live, want any) bool {
	switch want := want.(type) {
	case nil:
		return true
	case map[string]any:
		fields, _ := live.(map[string]any)
		for name, value := range want {
			if !contains(fields[name], value) {
				return false
			}
		}
		return true
	case []any:
		items, _ := live.([]any)
		return slices.EqualFunc(items, want, contains)
	default:
		return live == want || reflect.ValueOf(want).IsZero()
	}
}
