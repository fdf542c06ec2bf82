package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	kubejson "k8s.io/apimachinery/pkg/util/json"
	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/routing"
)

// stateStore reads a project's state from the cluster, and writes its record.
type stateStore struct {
	scope scope
	named bool // see Config.Named
	kube  kubernetes.Interface
}

// read reads the state, and checks that the namespace is the project's. Without kinds, it reads all kinds.
func (p *stateStore) read(ctx context.Context, kinds ...string) (*state, error) {
	s := &state{readAt: time.Now(), objects: map[key]*object{}, claims: map[string]*corev1.PersistentVolumeClaim{}}
	core := p.kube.CoreV1()
	var g errgroup.Group // cancels nothing, because client-go logs each cancelled response
	if len(kinds) == 0 {
		kinds = slices.Collect(maps.Keys(resources))
	}
	for _, kind := range kinds {
		g.Go(func() error { return p.list(ctx, s, kind) })
	}
	g.Go(func() (err error) {
		s.stored, err = optional(core.ConfigMaps(p.scope.namespace).Get(ctx, projects.RecordName, metav1.GetOptions{}))
		return err
	})
	g.Go(func() error {
		list, err := core.PersistentVolumeClaims(p.scope.namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		for i := range list.Items {
			s.claims[list.Items[i].Name] = &list.Items[i]
		}
		return nil
	})
	g.Go(func() (err error) {
		s.pods, err = p.readPods(ctx)
		return err
	})
	namespace, err := optional(core.Namespaces().Get(ctx, p.scope.namespace, metav1.GetOptions{}))
	if err := cmp.Or(err, g.Wait()); err != nil { // a user without any rights always gets the same error
		return nil, err
	}
	s.namespace = namespace
	if err := p.checkNamespace(s); err != nil {
		return nil, err
	}
	return s, p.findWorkloads(s)
}

func (p *stateStore) readPods(ctx context.Context) ([]*corev1.Pod, error) {
	list, err := p.kube.CoreV1().Pods(p.scope.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	return sortedPods(podsByName(list)), nil
}

// readWorkloads is read for the commands that need no other objects.
func (p *stateStore) readWorkloads(ctx context.Context) (*state, error) {
	return p.read(ctx, deploymentKind, jobKind)
}

// readDeployed is readWorkloads for commands that fail if a named service, or the project, is not in the cluster.
func (p *stateStore) readDeployed(ctx context.Context, services []string) (*state, error) {
	s, err := p.readWorkloads(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range services {
		if w, _ := find(s.workloads, name); w == nil {
			return nil, fmt.Errorf("service %q has no container: run `wherry compose up`", name)
		}
	}
	if len(s.workloads) == 0 {
		return nil, errors.New("the project has no containers: run `wherry compose up`")
	}
	return s, nil
}

// checkNamespace returns an error unless the project may use its namespace. It decodes the record.
func (p *stateStore) checkNamespace(s *state) error {
	const remedy = "choose another project name with -p, or pass `-n %s` to use this name anyway"
	reserved := strings.HasPrefix(p.scope.namespace, "kube-") || p.scope.namespace == routing.Namespace
	switch {
	case s.namespace != nil && s.namespace.DeletionTimestamp != nil:
		return fmt.Errorf("project %s is being deleted: repeat the command when it is gone", p.scope.namespace)
	case p.named:
	case reserved:
		return fmt.Errorf("the name %s is reserved for the cluster: "+remedy, p.scope.namespace, p.scope.namespace)
	case p.hasLostLabel(s):
		return fmt.Errorf("the cluster's %q has volumes of the Compose project %s, but lacks the project's label, as after a restore "+
			"without a backup: if it is yours, run `wherry label namespace %[1]s %[3]s=%[4]s`; otherwise choose another project name with -p",
			p.scope.namespace, p.scope.name, projects.ProjectLabel, p.scope.label())
	case s.namespace != nil && !p.scope.owns(s.namespace):
		return fmt.Errorf("the cluster already has a %q that was not created for the Compose project %s: "+remedy,
			p.scope.namespace, p.scope.name, p.scope.namespace)
	}
	if s.stored == nil {
		return nil
	}
	var err error
	if s.record, err = decodeRecord(s.stored); err != nil {
		return err
	}
	if s.record.Project != p.scope.name {
		return fmt.Errorf("namespace %s has the Compose project %s, and cannot have %s too: choose another namespace with -n",
			p.scope.namespace, s.record.Project, p.scope.name)
	}
	return nil
}

// hasLostLabel reports whether the project has claims in a namespace that names no project. The claims do not prove that the namespace
// is the project's, because any tenant can label a claim.
func (p *stateStore) hasLostLabel(s *state) bool {
	if s.namespace == nil || projects.HoldsProject(s.namespace) {
		return false
	}
	for _, claim := range s.claims {
		if p.scope.owns(claim) {
			return true
		}
	}
	return false
}

// list adds the objects of a kind to the state. The dynamic client would decode the list four times.
func (p *stateStore) list(ctx context.Context, s *state, kind string) error {
	resource := resources[kind]
	request := p.kube.CoreV1().RESTClient().Get().SetHeader("Accept", runtime.ContentTypeJSON)
	if resource.Group != corev1.GroupName {
		request = request.AbsPath("apis", resource.Group, resource.Version)
	}
	result := request.Namespace(p.scope.namespace).Resource(resource.Resource).Do(ctx)
	text, err := result.Raw()
	if err != nil {
		return result.Error() // has the server's message
	}
	var list struct {
		Items []map[string]any `json:"items"`
	}
	if err := kubejson.Unmarshal(text, &list); err != nil {
		return fmt.Errorf("decode the list of %s: %w", resource.Resource, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, fields := range list.Items {
		o := &object{Object: fields}
		o.SetGroupVersionKind(resource.GroupVersion().WithKind(kind))
		o.SetManagedFields(nil) // they are most of a small object
		s.objects[keyOf(o)] = o
	}
	return nil
}

func (p *stateStore) findWorkloads(s *state) error {
	for _, o := range s.objects {
		if !isWorkload(o) || !p.scope.owns(o) || isCopy(o) {
			continue
		}
		w, err := parseWorkload(o)
		if err != nil {
			return fmt.Errorf("%v: %w", keyOf(o), err)
		}
		w.anticipateResult(s.pods)
		s.workloads = append(s.workloads, w)
	}
	slices.SortFunc(s.workloads, func(a, b *workload) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return nil
}

// save stores s.record. It fails if another command has changed the record since s was read.
func (p *stateStore) save(ctx context.Context, s *state) error {
	text, err := json.MarshalIndent(s.record, "", "  ")
	if err != nil {
		return err
	}
	client := p.kube.CoreV1().ConfigMaps(p.scope.namespace)
	next := &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: projects.RecordName, Labels: map[string]string{projects.ProjectLabel: p.scope.label()}},
		Data:       map[string]string{recordKey: string(text)},
	}
	switch {
	case s.stored == nil:
		next, err = client.Create(ctx, next, metav1.CreateOptions{FieldManager: fieldManager})
	case s.stored.Data[recordKey] == string(text):
		return nil
	default:
		next.ObjectMeta = s.stored.ObjectMeta
		next, err = client.Update(ctx, next, metav1.UpdateOptions{FieldManager: fieldManager})
	}
	if apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) {
		return p.overtaken()
	}
	if err != nil {
		return fmt.Errorf("record the project: %w", err)
	}
	s.stored = next
	return nil
}

// checkRecord fails if another command has changed the record since s was read. A plan that has waited could otherwise return
// a service to data that have moved since.
func (p *stateStore) checkRecord(ctx context.Context, s *state) error {
	now, err := optional(p.kube.CoreV1().ConfigMaps(p.scope.namespace).Get(ctx, projects.RecordName, metav1.GetOptions{}))
	if err == nil && !sameRecord(now, s.stored) {
		return p.overtaken()
	}
	return err
}

func (p *stateStore) overtaken() error {
	return fmt.Errorf("another command is changing project %s: repeat this command afterwards", p.scope.name)
}
