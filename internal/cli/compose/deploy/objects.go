package deploy

import (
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
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

// objectPlan is the part of a plan that compares the translation with the cluster's objects.
type objectPlan struct {
	*request
	found    *findings
	services *servicePlan
	logins   *logins
	bounds   *boundPlan

	// creation is the value of projects.CreationAnnotation for the containers that this plan creates.
	creation string
	// files replaces the saved files of the project, unless it is nil.
	files savedFiles
	// support has all objects but the workloads and the claims.
	support []*object
	wanted  []*workload
	// obsolete has the workloads to remove before any starts. Up does not touch the retained workloads.
	obsolete, retained []*workload
}

// arrange turns the translation into the objects to write, and sorts the cluster's workloads by their fate.
func (p *objectPlan) arrange() error {
	p.support = nil
	p.wanted = nil
	typed := slices.Concat(p.services.result.Networks, p.loginSupport())
	if p.files != nil {
		typed = append(typed, p.files.secret(p.scope))
	}
	for _, t := range p.services.result.Workloads {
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
	p.retained = filter.Slice(p.staying(), func(w *workload) bool { return p.successor(w) == nil })
	return nil
}

// staying returns the live workloads that are not obsolete. They are retained, or have a successor.
func (p *objectPlan) staying() []*workload {
	return filter.Slice(p.workloads, func(w *workload) bool { return !slices.Contains(p.obsolete, w) })
}

// isObsolete reports whether a workload is an orphan to remove, or has a service that is to run in another workload.
func (p *objectPlan) isObsolete(live *workload) bool {
	if p.options.RemoveOrphans && !live.has(p.known()...) {
		return true
	}
	return slices.ContainsFunc(live.Services, func(s service) bool {
		w, _ := find(p.wanted, s.Name)
		return w != nil && w.key() != live.key()
	})
}

// successor returns the wanted workload with the key of a live one, or nil.
func (p *objectPlan) successor(live *workload) *workload {
	for _, w := range p.wanted {
		if w.key() == live.key() {
			return w
		}
	}
	return nil
}

// predecessor returns the live workload that a wanted one updates, or nil.
func (p *objectPlan) predecessor(w *workload) *workload {
	if live := p.workload(w.key()); !slices.Contains(p.obsolete, live) {
		return live
	}
	return nil
}

// replacesPods reports whether a wanted workload gets other pods than it has.
func (p *objectPlan) replacesPods(w *workload) bool {
	live := p.predecessor(w)
	return live == nil || live.hash() != w.hash()
}

// newTemplates returns the workloads whose pods are new, with that of a one-off pod.
func (p *objectPlan) newTemplates() ([]*workload, error) {
	all := filter.Slice(p.wanted, p.replacesPods)
	t, _, found := p.services.result.Find(p.oneOff)
	if !found {
		return all, nil
	}
	w, err := p.workloadOf(t)
	return append(all, w), err
}

// workloadOf adds to a translated workload what later commands need.
func (p *objectPlan) workloadOf(t translate.Workload) (*workload, error) {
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
	if err := p.bounds.annotate(template); err != nil {
		return nil, err
	}
	live, _ := find(p.workloads, t.Services[0].Name)
	keepDigests(template, live)
	hash, err := hashOf(immutable)
	if err != nil {
		return nil, err
	}
	metav1.SetMetaDataAnnotation(&template.ObjectMeta, hashKey, hash)
	metav1.SetMetaDataAnnotation(&template.ObjectMeta, projects.CreationAnnotation, p.creationOf(t, hash))
	metav1.SetMetaDataLabel(&template.ObjectMeta, projects.ProjectLabel, p.scope.label())
	for _, s := range t.Services {
		alias := p.file.Services[s.Name].ContainerName
		d.Services = append(d.Services, service{Name: s.Name, Container: s.Container, Alias: alias, Unhealthy: s.UnhealthyAfter})
	}
	all, _, _ := p.services.full.Find(t.Services[0].Name) // --no-deps must not change the object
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
	typed.SetAnnotations(merged(typed.GetAnnotations(), map[string]string{projects.ServicesAnnotation: string(text)}))
	o, err := hashedWithUpdates(typed, template, live)
	if err != nil {
		return nil, err
	}
	return parseWorkload(o)
}

// creationOf returns the value of projects.CreationAnnotation for a workload whose pods have a hash. Only a new value makes the node
// discard the containers' files.
func (p *objectPlan) creationOf(t translate.Workload, hash string) string {
	live, _ := find(p.workloads, t.Services[0].Name)
	if live == nil || live.hash() != hash || p.options.forces(live) {
		return p.creation
	}
	return live.template.Annotations[projects.CreationAnnotation]
}

// forces reports whether the flags ask for new containers of a workload that has not changed.
func (o UpOptions) forces(w *workload) bool {
	if len(o.Services) == 0 || w.has(o.Services...) {
		return o.ForceRecreate
	}
	return o.RecreateDeps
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
	var fields map[string]any
	if err := convert(typed, &fields); err != nil {
		return nil, err
	}
	delete(fields, "status")
	o := &object{Object: fields}
	o.SetLabels(merged(o.GetLabels(), map[string]string{projects.CreatedLabel: projects.CreatedValue(o.GetKind(), o.GetName())}))
	hash, err := hashOf(fields)
	o.SetLabels(merged(o.GetLabels(), map[string]string{hashKey: hash})) // the ingress warns of annotations that it does not know
	return o, err
}

// differs reports whether an object has to be written: it is missing, the file has changed, or someone has edited it.
func (p *objectPlan) differs(o *object) bool {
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

func (p *objectPlan) allObjects() []*object {
	all := slices.Clone(p.support)
	for _, w := range p.wanted {
		all = append(all, w.object)
	}
	return all
}

// write creates or updates an object. A Job is only created.
func (p *objectPlan) write(ctx context.Context, o *object, dryRun []string) error {
	client := keyOf(o).client(p.Dynamic)
	live := p.workload(keyOf(o))
	var err error
	switch {
	case !isWorkload(o):
		_, err = client.Apply(ctx, o.GetName(), o, metav1.ApplyOptions{FieldManager: fieldManager, Force: true, DryRun: dryRun})
	case live == nil || o.GetKind() == jobKind || slices.Contains(p.obsolete, live):
		_, err = client.Create(ctx, o, metav1.CreateOptions{FieldManager: fieldManager, DryRun: dryRun})
	default: // server-side apply rejects a container port with two host ports
		next := o.DeepCopy()
		next.SetUID(live.GetUID())
		next.SetLabels(merged(live.GetLabels(), o.GetLabels()))
		next.SetAnnotations(merged(withoutAutomaticUpdates(live), o.GetAnnotations()))
		_, err = client.Update(ctx, next, metav1.UpdateOptions{FieldManager: fieldManager, DryRun: dryRun})
	}
	return err
}

func merged(a, b map[string]string) map[string]string {
	all := map[string]string{}
	maps.Copy(all, a)
	maps.Copy(all, b)
	return all
}
