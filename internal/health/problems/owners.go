package problems

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
)

// maxOwners limits the length of a chain of owners.
const maxOwners = 8

// metadataOf returns the metadata of an object without decoding the rest. They are empty if the object does not exist.
func metadataOf(snap *store.Snapshot, key api.Key) *metav1.ObjectMeta {
	r, exists := snap.Get(key)
	if !exists {
		return &metav1.ObjectMeta{}
	}
	encoded := r.Full()
	number, _, tagSize := protowire.ConsumeTag(encoded)
	if tagSize < 0 || number != 1 {
		return &metav1.ObjectMeta{}
	}
	value, _ := protowire.ConsumeBytes(encoded[tagSize:])
	meta := &metav1.ObjectMeta{}
	if meta.Unmarshal(value) != nil {
		return &metav1.ObjectMeta{}
	}
	return meta
}

// owners returns the owner of an object, the owner of that owner, and so on.
func (s *search) owners(key api.Key) []api.Key {
	var chain []api.Key
	for next := key; len(chain) < maxOwners; {
		owner, ok := s.owner(next)
		if !ok || owner == key || slices.Contains(chain, owner) {
			break
		}
		chain = append(chain, owner)
		next = owner
	}
	return chain
}

// owner returns the controller of an object or else, since not all operators set that flag, a custom resource that owns it.
func (s *search) owner(key api.Key) (owner api.Key, found bool) {
	owner = s.directOwners.get(key, func() api.Key { return s.readOwner(key) })
	return owner, owner.Name != ""
}

// readOwner is owner without the cache. It returns the zero key if there is no owner.
func (s *search) readOwner(key api.Key) (owner api.Key) {
	if r, exists := s.snap.Raw().Get(key); !exists || len(r.Index.Owners) == 0 {
		return owner
	}
	for _, ref := range metadataOf(s.snap, key).OwnerReferences {
		candidate, exists := s.resolve(key.Namespace, ref)
		switch {
		case !exists:
		case ref.Controller != nil && *ref.Controller:
			return candidate
		case owner.Name == "" && ofOperator(s.snap, candidate.Resource):
			owner = candidate
		}
	}
	return owner
}

// resolve returns the object that a reference in a namespace names, and reports whether it exists. The reference may have a
// version that is no longer served.
func (s *search) resolve(namespace string, ref metav1.OwnerReference) (api.Key, bool) {
	kind := s.kinds()[schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind).GroupKind()]
	if kind == nil {
		return api.Key{}, false
	}
	if !kind.Namespaced {
		namespace = ""
	}
	key := keyOf(kind.KeyResource(), namespace, ref.Name)
	r, exists := s.snap.Raw().Get(key)
	return key, exists && r.UID == string(ref.UID)
}

func storedKinds(snap *store.Snapshot) map[schema.GroupKind]*api.Kind {
	byName := map[schema.GroupKind]*api.Kind{}
	for _, kind := range snap.Codec().Kinds().Stored() {
		byName[kind.GVK().GroupKind()] = kind
	}
	return byName
}

// change is what a remedy does to an object.
type change struct {
	object api.Key
	// advice replaces the finding's if the object is managed, unless it is empty.
	advice string
}

// changing returns a remedy that changes an object, and notes that for redirectRemedies. Pass the whole remedy.
func (s *search) changing(object api.Key, remedy string) string {
	return s.changingOr(object, "", remedy)
}

// changingOr is like changing for a remedy whose advice makes no sense without it, as for a deletion. It takes the advice
// for a managed object.
func (s *search) changingOr(object api.Key, advice, remedy string) string {
	s.changes[remedy] = change{object, advice}
	return remedy
}

// redirectRemedies replaces the remedies that change an object which an operator or a tool manages. That program would
// undo the change, so the remedy leads to the place from which the object comes.
func redirectRemedies(s *search) {
	for _, f := range s.Findings {
		c, changes := s.changes[f.Remedy]
		if !changes {
			continue
		}
		if m := managerOf(s, c.object); m != nil {
			f.suggest(cmp.Or(c.advice, f.Advice)+". "+m.advice, m.remedy)
		}
	}
}

// manager says how to change an object that a program manages.
type manager struct{ advice, remedy string }

// managerOf returns the manager of an object, or nil. It is that of the topmost owner, or else that owner itself if it is a
// custom resource.
func managerOf(s *search, object api.Key) *manager {
	top := object
	var custom api.Key
	for _, top = range s.owners(object) {
		if ofOperator(s.snap, top.Resource) {
			custom = top
		}
	}
	if custom.Name != "" {
		top = custom // not the Ingress that has asked for a Certificate, or the Namespace that owns a database
	}
	subject := strings.ToLower(s.kindOf(top)) + " " + top.Name
	m := s.tools.get(top, func() *manager { return toolOf(s, top, subject) })
	switch {
	case custom.Name == "":
		return m
	case m != nil:
		return &manager{"It belongs to the " + subject + ". " + m.advice, m.remedy}
	default:
		advice := "Its operator would undo a direct change, so change the " + subject + ", which owns it"
		return &manager{advice, wherry(top, "edit %s", target(top))}
	}
}

// The custom resources of the tools.
const (
	fluxReleases       = "helmreleases.helm.toolkit.fluxcd.io"
	fluxKustomizations = "kustomizations.kustomize.toolkit.fluxcd.io"
	argoApplications   = "applications.argoproj.io"
	managedCertificate = "certificates.cert-manager.io"
)

// toolOf returns the tool that has marked an object as its own, or nil. The marks stay when a tool lets an object go, so
// they count only while the object that they name exists, as far as the cluster can tell.
func toolOf(s *search, key api.Key, subject string) *manager {
	meta := metadataOf(s.snap, key)
	byFlux := func(resource, group string) api.Key {
		return keyOf(resource, meta.Labels[group+"/namespace"], meta.Labels[group+"/name"])
	}
	release := byFlux(fluxReleases, "helm.toolkit.fluxcd.io")
	kustomization := byFlux(fluxKustomizations, "kustomize.toolkit.fluxcd.io")
	certificate := keyOf(managedCertificate, key.Namespace, meta.Annotations["cert-manager.io/certificate-name"])
	chart := api.Key{Namespace: meta.Annotations["meta.helm.sh/release-namespace"], Name: meta.Annotations["meta.helm.sh/release-name"]}
	describe := func(source api.Key) string { return wherry(source, "describe %s", target(source)) }
	switch application := argoApplication(s, key, meta); {
	case s.exists(release):
		return &manager{"Flux manages the " + subject + ", so make the change in the values of its HelmRelease", describe(release)}
	case s.exists(kustomization) && meta.Annotations["kustomize.toolkit.fluxcd.io/reconcile"] != "disabled":
		return &manager{"Flux manages the " + subject + ", so make the change in the source that its Kustomization names",
			describe(kustomization)}
	case application != "":
		return &manager{"Argo CD manages the " + subject + ", so make the change in the source that its Application names",
			shell("argocd app get %s", application)}
	case key.Resource == secrets && s.exists(certificate):
		return &manager{"The " + subject + " is written by cert-manager, so look at its Certificate", describe(certificate)}
	case isName(chart.Namespace) && isName(chart.Name):
		return &manager{"A chart has installed the " + subject + ", so make the change by `helm upgrade`. To see its values",
			shell("helm -n %s get values %s", chart.Namespace, chart.Name)}
	default:
		return nil
	}
}

// isName reports whether a text can be an object's name, and so is no option of a command.
func isName(text string) bool { return len(validation.IsDNS1123Subdomain(text)) == 0 }

// argoApplication returns the [NAMESPACE/]NAME of the Application of Argo CD that manages an object, or "".
func argoApplication(s *search, key api.Key, meta *metav1.ObjectMeta) string {
	instance, tracked, _ := strings.Cut(meta.Annotations["argocd.argoproj.io/tracking-id"], ":")
	annotated := strings.HasSuffix(tracked, "/"+key.Name) // controllers copy annotations to other objects
	if !annotated {
		instance = cmp.Or(meta.Labels["argocd.argoproj.io/instance"], meta.Labels["app.kubernetes.io/instance"])
	}
	namespace, name, qualified := strings.Cut(instance, "_")
	if !qualified {
		name = instance
	}
	// Argo CD may run in another cluster, so the annotation suffices. But many charts set the label for themselves.
	if !isName(namespace) || !isName(name) || !annotated && !applicationLists(s, name, key) {
		return ""
	}
	return strings.Replace(instance, "_", "/", 1)
}

// listed is an entry among the resources of an Application.
type listed struct{ kind, namespace, name string }

// applicationLists reports whether an Application with a name has an object among its resources.
func applicationLists(s *search, name string, key api.Key) bool {
	resources := s.listedBy.get(name, func() map[listed]bool { return resourcesOfApplications(s.snap, name) })
	return resources[listed{s.kindOf(key), key.Namespace, key.Name}]
}

// resourcesOfApplications returns the resources of the Applications with a name, in all namespaces.
func resourcesOfApplications(snap *store.Snapshot, name string) map[listed]bool {
	resources := map[listed]bool{}
	for r := range snap.Scan(argoApplications, "", api.Key{}) {
		if r.Name != name {
			continue
		}
		application := customObject(snap, r.Key)
		if application == nil {
			continue
		}
		for _, entry := range listAt(application, "status", "resources") {
			fields, _ := entry.(map[string]any)
			var l listed
			l.kind, _ = fields["kind"].(string)
			l.namespace, _ = fields["namespace"].(string)
			l.name, _ = fields["name"].(string)
			resources[l] = true
		}
	}
	return resources
}
