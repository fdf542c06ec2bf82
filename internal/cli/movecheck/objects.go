package movecheck

import (
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds/node"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/support"
	"github.com/wherry-project/wherry/internal/base/lazyregexp"
	"github.com/wherry-project/wherry/internal/cli/definitions"
	"github.com/wherry-project/wherry/internal/cli/movecheck/inventory"
	"github.com/wherry-project/wherry/internal/settings"
)

// generators lists the resources from whose objects a tool renders manifests.
const generators = `helmreleases.helm.toolkit.fluxcd.io kustomizations.kustomize.toolkit.fluxcd.io resourcesets.fluxcd.controlplane.io
	applications.argoproj.io applicationsets.argoproj.io helmcharts.helm.cattle.io helmchartconfigs.helm.cattle.io
	gitrepos.fleet.cattle.io bundles.fleet.cattle.io charts.helm.k0sproject.io`

var servedVersions = sync.OnceValues(definitions.Served)

// checkObjects reports what follows from each object alone.
func checkObjects(c *cluster, r *report) error {
	served, err := servedVersions()
	if err != nil {
		return err
	}
	for _, o := range c.objects {
		if !c.live {
			checkRendered(o, r)
		}
		version := o.GroupVersionKind().Version
		switch p := programOf(o); {
		case p != nil:
			reportProgram(o, p, r)
		case o.undecoded != nil:
			reportInvalid(o, o.undecoded, r)
		case o.typed != nil:
			checkAdmission(o, r)
			checkPod(c, o, r)
		case o.group == gatewayv1.GroupName:
			if hint := served.Hint(o.Kind, version); hint != "" {
				r.add(CannotRun, o, "%s", hint)
			}
		case o.group == "gateway.networking.x-k8s.io":
			r.add(CannotRun, o, "experimental kinds have no effect; use those of %s", gatewayv1.GroupVersion)
		case inventory.IsBuiltIn(o.group):
			checkOtherBuiltIn(o, version, r)
		case !c.live && !isOneOf(o.resource, generators):
			r.add(NotChecked, o.resource, "whatever an operator creates from these is not in the input; --from sees it")
		}
	}
	return nil
}

// checkOtherBuiltIn handles Kubernetes' own kinds that basickinds lacks.
func checkOtherBuiltIn(o *object, version string, r *report) {
	switch {
	case o.Kind == "APIService" && text(o.spec(), "group") == "metrics.k8s.io":
		r.add(BuiltIn, o, "part of metrics-server: %s", plainBuiltIn)
	case !mentions(o.group, "admissionregistration apiextensions apiregistration flowcontrol resource storagemigration"):
		r.add(CannotRun, o, "%s has no such kind here; use a kind and a version of the current Kubernetes", o.APIVersion)
	case version != "v1":
		r.add(NotChecked, o, "%s may not be served; change its apiVersion to %s/v1", o.APIVersion, o.group)
	}
}

func reportProgram(o *object, p *program, r *report) {
	switch {
	case strings.Contains(o.Kind, "BGP"), o.Kind == "FRRConfiguration":
		r.add(CannotRun, o, "there is no BGP; put free addresses of the nodes' own network into the setting load-balancer-addresses")
	case isOneOf(o.resource, foreignRoutes):
		r.add(CannotRun, o, "only %s serves this kind; keep %[1]s, or write an Ingress or a route of the Gateway API for it", p.name)
	case o.pod != nil:
		r.add(p.harm, o, "part of %s: %s", p.name, p.message)
	default:
		r.add(p.harm, o.resource, "part of %s: %s", p.name, p.message)
	}
}

// placeholder matches the variables of Flux, envsubst, templates and Argo CD's plug-ins, in JSON. {{NAME}} is for an application.
var placeholder = lazyregexp.New(`\$\{[A-Za-z_]|\{\{[^A-Z]|\\u003c(path|secret):`)

const unrendered = "has variables, so the findings may be incomplete; substitute them, as `flux build` or `envsubst` does"

func checkRendered(o *object, r *report) {
	const remedy = "pass the output of `helm template`, `flux build` or `argocd app manifests` too, or use --from"
	if isOneOf(o.resource, generators) {
		if mentions(encode(o.spec()), "middleware auth-url source-range sourcerange securitypolic extensionref") {
			r.add(NotChecked, o, "not rendered, and its values seem to have authentication or an allow list; %s", remedy)
		} else {
			r.add(NotChecked, o, "not rendered; %s", remedy)
		}
		return
	}
	if strings.Contains(encode(o.Dynamic), `"ENC[`) {
		r.add(NotChecked, o, "has encrypted values; pass it decrypted, as by `sops -d`")
	}
	// Outside these parts, a variable is usually for the application: a script, a dashboard or an alert.
	parts := []any{o.Name, o.Namespace, at(o.spec(), "template.spec.containers.image")}
	isRouting := strings.HasSuffix(o.group, "networking.k8s.io") || programOf(o) != nil
	if isRouting || isOneOf(o.Kind, "Service PersistentVolumeClaim") {
		parts = append(parts, o.Dynamic)
	}
	if placeholder().MatchString(encode(parts)) {
		r.add(NotChecked, o, unrendered)
	}
}

// isTemplate reports whether an object may be invalid only because it is not rendered.
func isTemplate(o api.Object) bool {
	return o.GetResourceVersion() == "" && placeholder().MatchString(encode(o))
}

func reportInvalid(o *object, err error, r *report) {
	if isTemplate(o.Dynamic) {
		r.add(NotChecked, o, unrendered)
		return
	}
	r.add(CannotRun, o, "the API refuses it: %.300s; correct it or, if it is a patch, pass the rendered object", err)
}

// checkAdmission reports what the API would answer to the object's creation.
func checkAdmission(o *object, r *report) {
	for _, err := range o.unknownFields {
		r.add(Ignored, o, "%.300s; correct or remove it", err)
	}
	obj := o.typed.DeepCopyObject().(api.Object)
	obj.SetUID("0") // a Job's selector needs it
	if o.rules.OnCreate != nil {
		o.rules.OnCreate(obj)
	}
	for _, f := range support.NewChecker(o.typed).Check(obj) {
		harm := Ignored
		if f.PreventsStart() {
			harm = CannotRun
		}
		r.add(harm, o, "%s", withRemedy(f.String()))
	}
	if o.ResourceVersion == "" { // a stored object has fields that a new object must not have
		for _, err := range o.rules.ValidateWrite(obj, nil, "") {
			if err.Type != api.ErrorTypeWarning {
				reportInvalid(o, err, r)
				return
			}
		}
	}
	for _, warning := range o.rules.Warnings(obj, nil) {
		r.add(Ignored, o, "%s", withRemedy(warning))
	}
	if m, ok := obj.(*corev1.ConfigMap); ok && o.rules.Key(o.Namespace, o.Name) == settings.Key {
		for _, err := range settings.Check(m) {
			reportInvalid(o, err, r)
		}
	}
}

// withRemedy completes a Warning of the API that names only the fault.
func withRemedy(warning string) string {
	if mentions(warning, "; instead annotate") {
		return warning
	}
	return warning + "; correct or remove it"
}

func checkPod(c *cluster, o *object, r *report) {
	if o.pod == nil {
		return
	}
	spec := &o.pod.Spec
	if err := podspec.CheckSysctls(spec, c.settings.AllowedUnsafeSysctls); err != nil {
		r.add(NeedsSetting, o, "%s", withRemedy(err.Error()))
	}
	if name := spec.RuntimeClassName; name != nil && *name != "" {
		if class := c.get("runtimeclasses.node.k8s.io", "", *name); class == nil || text(class.Content, "handler") != node.Handler {
			r.add(CannotRun, o, "nodes have only the handler %s; remove runtimeClassName: %s, and pass devices by CDI", node.Handler, *name)
		}
	}
	mountsRuntime := func(v corev1.Volume) bool {
		return v.HostPath != nil && mentions(v.HostPath.Path, "/containerd crio.sock /rancher/k3s /cni/")
	}
	if slices.ContainsFunc(spec.Volumes, mountsRuntime) {
		r.add(CannotRun, o, "mounts files of containerd, k3s or CNI, which nodes do not have; remove the volume, or leave it out")
	}
}
