package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
	"github.com/wherry-project/wherry/internal/settings"
)

const (
	enforceLabel = "pod-security.kubernetes.io/enforce"
	// standIn takes the dry runs for a namespace that does not exist yet. It always exists, and has the cluster's defaults.
	standIn = metav1.NamespacePublic
	// concurrency limits the requests in flight.
	concurrency = 16
)

// preflight asks the cluster whether it would accept the objects of a plan.
type preflight struct {
	*request
	found    *findings
	services *servicePlan
	changes  *objectPlan
	data     *dataPlan
	ports    *portCheck
}

// checkNamespace refuses a namespace in which the project would lack its networks or its data.
func (p *preflight) checkNamespace(ctx context.Context) error {
	if p.services.result.SharesNetworks && p.namespace != nil && !p.scope.owns(p.namespace) {
		p.found.refuse("an external network admits only the namespaces of Compose projects: run `wherry label namespace %s %s=%s`",
			p.Namespace, projects.ProjectLabel, p.scope.label())
	}
	if p.stored != nil || p.Named {
		return nil
	}
	others, err := records(ctx, p.Kube, metav1.NamespaceAll)
	for _, other := range others {
		if other.Project == p.Name {
			p.found.refuse("project %s has its data in namespace %s: pass `-n %[2]s`, or `-n %[3]s` for a second, empty instance",
				p.Name, other.namespace, p.Namespace)
		}
	}
	return err
}

func (p *preflight) checkOwners() {
	for _, o := range p.changes.allObjects() {
		switch live := p.objects[keyOf(o)]; {
		case live == nil:
		case !p.scope.owns(live) || isCopy(live):
			p.found.refuse("%s %s/%s exists, and is not of this project: rename the service, or delete that object",
				o.GetKind(), o.GetNamespace(), o.GetName())
		case live.GetDeletionTimestamp() != nil:
			p.found.refuse("%v is being deleted: repeat the command when it is gone", keyOf(o))
		}
	}
}

// checkPods checks what the node and Pod Security will say to new pods.
func (p *preflight) checkPods(ctx context.Context, templates []*workload) error {
	if len(templates) == 0 {
		return nil
	}
	cluster, stored, err := p.clusterSettings(ctx)
	if err != nil {
		return err
	}
	p.checkSysctls(templates, cluster.AllowedUnsafeSysctls, stored)
	level := cluster.DefaultPodSecurityLevel
	if p.namespace != nil {
		level = cmp.Or(p.namespace.Labels[enforceLabel], level)
	}
	for _, w := range templates {
		if level == "privileged" {
			break
		}
		if err := p.checkPodSecurity(ctx, w, p.dryRunNamespace()); err != nil {
			return err
		}
	}
	return p.ports.checkHostPorts(ctx, filter.Slice(templates, func(w *workload) bool { return p.publishes || !w.has(p.oneOff) }))
}

func (p *preflight) checkSysctls(templates []*workload, allowed podspec.Sysctls, hasSettings bool) {
	var needed, services []string
	for _, w := range templates {
		spec := w.template.Spec.DeepCopy()
		if spec.SecurityContext == nil {
			continue
		}
		for _, sysctl := range spec.SecurityContext.Sysctls {
			spec.SecurityContext.Sysctls = []corev1.Sysctl{sysctl}
			if err := podspec.CheckSysctls(spec, podspec.Sysctls(sysctl.Name)); err != nil {
				p.found.refuse("services.%s.sysctls: %v", w.Services[0].Name, err)
			} else if podspec.CheckSysctls(spec, allowed) != nil {
				needed = append(needed, podspec.DottedSysctl(sysctl.Name))
				services = append(services, w.Services[0].Name)
			}
		}
	}
	if len(needed) == 0 {
		return
	}
	const setting = "allowed-unsafe-sysctls"
	list := strings.Join(unique(needed), ",")
	value := strings.TrimPrefix(string(allowed)+","+list, ",")
	command := []string{"create", "configmap", settings.Key.Name, "--from-literal=" + setting + "=" + value}
	if hasSettings {
		patch, _ := json.Marshal(map[string]any{"data": map[string]string{setting: value}}) // strings always marshal
		command = []string{"patch", "configmap", settings.Key.Name, "-p", string(patch)}
	}
	p.found.refuse("services.%s.sysctls: the cluster does not allow %s; to allow that everywhere, run `wherry -n %s %s`",
		strings.Join(unique(services), ","), list, settings.Key.Namespace, translate.ShellLine(command...))
}

func (p *preflight) checkPodSecurity(ctx context.Context, w *workload, namespace string) error {
	pod := &corev1.Pod{ObjectMeta: w.template.ObjectMeta, Spec: w.template.Spec}
	pod.GenerateName = w.GetName() + "-"
	_, err := p.Kube.CoreV1().Pods(namespace).Create(ctx, pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	if !isRefusal(err) {
		return err
	}
	remedy := fmt.Sprintf("wherry label namespace %s --overwrite %s=privileged", p.Namespace, enforceLabel)
	if p.namespace == nil {
		remedy = fmt.Sprintf("wherry create namespace %s && %s %s=%s", p.Namespace, remedy, projects.ProjectLabel, p.scope.label())
	}
	p.found.refuse("services.%s: %v; if Pod Security is the cause, and you trust the file and the namespace's editors with root on "+
		"the node, run `%s`", w.Services[0].Name, err, remedy)
	return nil
}

func isRefusal(err error) bool {
	return apierrors.IsInvalid(err) || apierrors.IsForbidden(err) || apierrors.IsBadRequest(err) ||
		apierrors.IsRequestEntityTooLargeError(err)
}

func (p *preflight) dryRunNamespace() string {
	if p.namespace == nil {
		return standIn
	}
	return p.Namespace
}

// dryRun has the API check all writes.
func (p *preflight) dryRun(ctx context.Context) error {
	var mu sync.Mutex
	var refusals Refusals
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(concurrency)
	try := func(what string, write func() error) {
		g.Go(func() error {
			err := write()
			if isRefusal(err) {
				mu.Lock()
				defer mu.Unlock()
				refusals.add("%s: %v", what, err)
			}
			if isRefusal(err) || apierrors.IsAlreadyExists(err) { // the name is checked last
				return nil
			}
			return err
		})
	}
	dry := []string{metav1.DryRunAll}
	for _, o := range filter.Slice(p.changes.allObjects(), p.changes.differs) {
		moved := o.DeepCopy()
		moved.SetNamespace(p.dryRunNamespace())
		try(keyOf(o).String(), func() error { return p.changes.write(ctx, moved, dry) })
	}
	for _, f := range p.data.fills {
		claim := f.claim.DeepCopy()
		claim.Namespace = p.dryRunNamespace()
		try("claim "+claim.Name, func() error {
			_, err := p.Kube.CoreV1().PersistentVolumeClaims(claim.Namespace).Create(ctx, claim, metav1.CreateOptions{DryRun: dry})
			return err
		})
	}
	err := g.Wait()
	slices.Sort(refusals)
	p.found.refusals = append(p.found.refusals, refusals...)
	return err
}
