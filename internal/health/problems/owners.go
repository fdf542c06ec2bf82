package problems

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/report/remedy"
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
	// ends means that the remedy only ends a pod or a Job, and leaves the desired state as it is.
	ends bool
}

// changing returns a remedy that changes an object, and notes that for redirectRemedies. Pass the whole remedy.
func (s *search) changing(object api.Key, command *remedy.Remedy) *remedy.Remedy {
	return s.changingOr(object, "", command)
}

// changingOr is like changing for a remedy whose advice makes no sense without it, as for a deletion. It takes the advice
// for a managed object.
func (s *search) changingOr(object api.Key, advice string, command *remedy.Remedy) *remedy.Remedy {
	s.changes[command] = change{object: object, advice: advice}
	return command
}

// ending is like changingOr for a remedy that ends pods or Jobs. A built-in controller expects that, and the tool that has
// applied the controller does not notice. But an operator may have to act first, as for the primary of a database.
func (s *search) ending(advice string, command *remedy.Remedy, objects ...api.Key) *remedy.Remedy {
	for _, object := range objects {
		if top := s.origin(object); top == object || ofOperator(s.snap, top.Resource) {
			s.changes[command] = change{object: object, advice: advice, ends: true}
			if top != object {
				break
			}
		}
	}
	return command
}

// origin returns the topmost custom resource among the owners of an object, or else the topmost owner, or else the object.
// So it is not the Ingress that has asked for a Certificate, or the Namespace that owns a database.
func (s *search) origin(object api.Key) api.Key {
	top := object
	var custom api.Key
	for _, top = range s.owners(object) {
		if ofOperator(s.snap, top.Resource) {
			custom = top
		}
	}
	return cmp.Or(custom, top)
}

// redirectRemedies replaces the remedies that change an object which an operator or a tool manages. That program would
// undo the change, so the remedy leads to the place from which the object comes.
func redirectRemedies(s *search) {
	for _, f := range s.Findings {
		c, changes := s.changes[f.Remedy]
		if !changes {
			continue
		}
		advice := cmp.Or(c.advice, f.Advice) + ". "
		m := managersOf(s, c)
		if m.assumed != nil {
			f.unverified = &unverifiedRemedy{sources: m.named, advice: advice + m.assumed.advice, remedy: m.assumed.remedy}
		}
		if m.verified != nil {
			f.suggest(advice+m.verified.advice, m.verified.remedy)
		}
	}
}

// manager says how to change an object that a program manages.
type manager struct {
	name, advice string
	remedy       *remedy.Remedy
}

// managers has the manager of an object for two kinds of users. Either may be nil.
type managers struct {
	// named are the objects that the marks of tools name. The marks stay when a tool lets an object go.
	named []api.Key
	// verified ignores the marks whose object does not exist. assumed does not, and is for users who may not read
	// the named objects: they could otherwise set marks to find out which objects exist.
	verified, assumed *manager
}

// managersOf returns the managers of the object that a remedy changes.
func managersOf(s *search, c change) managers {
	top := s.origin(c.object)
	subject := strings.ToLower(s.kindOf(top)) + " " + remedy.Name(top.Name).String() // a role can have any name
	operated := top != c.object && ofOperator(s.snap, top.Resource)
	if operated && c.ends {
		advice := "The " + subject + " owns the " + strings.ToLower(s.kindOf(c.object)) + ", so leave that to its operator"
		return managers{verified: &manager{anOperator, advice, describeObject(top)}}
	}
	tools := s.tools.get(top, func() managers { return toolsOf(s, top, subject) })
	if !operated {
		return tools
	}
	throughOperator := func(tool *manager) *manager {
		if tool != nil {
			return &manager{tool.name, "It belongs to the " + subject + ". " + tool.advice, tool.remedy}
		}
		advice := "Its operator would undo a direct change, so change the " + subject + ", which owns it"
		return &manager{anOperator, advice, editObject(top)}
	}
	return managers{named: tools.named, verified: throughOperator(tools.verified), assumed: throughOperator(tools.assumed)}
}

const anOperator = "an operator"

// ManagerOf names the operator or the tool that manages an object, such as Flux, or returns "". It believes the marks
// of tools, whether or not the objects that they name exist.
func ManagerOf(snap *store.Snapshot, key api.Key) string {
	s := &search{snap: snap, kinds: sync.OnceValue(func() map[schema.GroupKind]*api.Kind { return storedKinds(snap) })}
	if _, owned := s.owner(key); owned {
		return anOperator
	}
	if tool := toolsOf(s, key, "").assumed; tool != nil {
		return tool.name
	}
	return ""
}

// The custom resources of the tools.
const (
	fluxReleases       = "helmreleases.helm.toolkit.fluxcd.io"
	fluxKustomizations = "kustomizations.kustomize.toolkit.fluxcd.io"
	argoApplications   = "applications.argoproj.io"
	managedCertificate = "certificates.cert-manager.io"
)

// toolsOf returns the tool that has marked an object as its own.
func toolsOf(s *search, key api.Key, subject string) managers {
	meta := metadataOf(s.snap, key)
	byFlux := func(resource, group string) api.Key {
		return keyOf(resource, meta.Labels[group+"/namespace"], meta.Labels[group+"/name"])
	}
	release := byFlux(fluxReleases, "helm.toolkit.fluxcd.io")
	kustomization := byFlux(fluxKustomizations, "kustomize.toolkit.fluxcd.io")
	certificate := keyOf(managedCertificate, key.Namespace, meta.Annotations["cert-manager.io/certificate-name"])
	chart := api.Key{Namespace: meta.Annotations["meta.helm.sh/release-namespace"], Name: meta.Annotations["meta.helm.sh/release-name"]}
	application := argoApplication(s, key, meta)
	tool := func(exists func(api.Key) bool) *manager {
		switch {
		case exists(release):
			return &manager{"Flux", "Flux manages the " + subject + ", so make the change in the values of its HelmRelease",
				describeObject(release)}
		case exists(kustomization) && meta.Annotations["kustomize.toolkit.fluxcd.io/reconcile"] != "disabled":
			return &manager{"Flux", "Flux manages the " + subject + ", so make the change in the source that its Kustomization names",
				describeObject(kustomization)}
		case application.Name != "":
			return &manager{"Argo CD", "Argo CD manages the " + subject + ", so make the change in the source that its Application names",
				showApplication(application)}
		case key.Resource == secrets && exists(certificate):
			return &manager{"cert-manager", "The " + subject + " is written by cert-manager, so look at its Certificate",
				describeObject(certificate)}
		case isName(chart.Namespace) && isName(chart.Name):
			return &manager{"helm", "A chart has installed the " + subject + ", so make the change by `helm upgrade`. To see its values",
				remedy.Local("helm -n %s get values %s", remedy.Namespace(chart.Namespace), remedy.Name(chart.Name))}
		default:
			return nil
		}
	}
	mayExist := func(source api.Key) bool { return isName(source.Namespace) && isName(source.Name) }
	named := slices.DeleteFunc([]api.Key{release, kustomization, certificate}, func(source api.Key) bool { return !mayExist(source) })
	return managers{
		named:    named,
		verified: tool(func(source api.Key) bool { return mayExist(source) && s.exists(source) }),
		assumed:  tool(mayExist),
	}
}

// isName reports whether a text can be the name of a tool's object.
func isName(text string) bool {
	isShort := len(text) <= validation.DNS1123SubdomainMaxLength // the regular expression reads a text of any length
	return isShort && len(validation.IsDNS1123Subdomain(text)) == 0
}

// argoApplication returns the Application of Argo CD that manages an object, or the zero key. Its namespace may be empty.
func argoApplication(s *search, key api.Key, meta *metav1.ObjectMeta) api.Key {
	instance, tracked, _ := strings.Cut(meta.Annotations["argocd.argoproj.io/tracking-id"], ":")
	annotated := strings.HasSuffix(tracked, "/"+key.Name) // controllers copy annotations to other objects
	if !annotated {
		instance = cmp.Or(meta.Labels["argocd.argoproj.io/instance"], meta.Labels["app.kubernetes.io/instance"])
	}
	namespace, name, qualified := strings.Cut(instance, "_")
	if !qualified {
		name = instance
	}
	if !isName(namespace) || !isName(name) {
		return api.Key{}
	}
	// Argo CD may run in another cluster, so the annotation suffices. But many charts set the label for themselves.
	if !annotated && !applicationLists(s, name, key) {
		return api.Key{}
	}
	if !qualified {
		namespace = ""
	}
	return keyOf(argoApplications, namespace, name)
}

func showApplication(key api.Key) *remedy.Remedy {
	if key.Namespace == "" {
		return remedy.Local("argocd app get %s", remedy.Name(key.Name))
	}
	return remedy.Local("argocd app get %s/%s", remedy.Namespace(key.Namespace), remedy.Name(key.Name))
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
