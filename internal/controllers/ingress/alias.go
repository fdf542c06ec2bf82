package ingress

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

// aliasName returns the name of a Gateway's alias: the ExternalName Service in the Gateway's namespace, which gives tunnels a name
// that outlasts the Gateway's UID.
func aliasName(gateway string) string {
	name := servicePrefix + gateway
	if len(validation.IsDNS1035Label(name)) == 0 {
		return name
	}
	sum := sha256.Sum256([]byte(gateway))
	return fmt.Sprintf("%.52s-%x", strings.ReplaceAll(name, ".", "-"), sum[:5])
}

// isAlias reports whether the controller has created a Service as an alias. A user's copy has another name or namespace.
func isAlias(svc *corev1.Service) bool {
	namespace, name, _ := strings.Cut(svc.Annotations[routing.GatewayAnnotation], "/")
	return svc.Spec.Type == corev1.ServiceTypeExternalName && svc.Namespace == namespace && svc.Name == aliasName(name)
}

// alias returns the alias of a Gateway, with the fields of have that others may set. have may be nil.
func alias(g gateways.Gateway, have *corev1.Service, apiVersion, domain string) *corev1.Service {
	svc := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: g.Namespace, Name: aliasName(g.Name)}}
	if have != nil {
		svc = have.DeepCopy()
	}
	// external-dns would publish the name inside the cluster instead of the Gateway's address.
	setInfrastructure(&svc.ObjectMeta, g, func(annotation string) bool { return !strings.HasPrefix(annotation, "external-dns.") })
	svc.OwnerReferences = []metav1.OwnerReference{
		{APIVersion: apiVersion, Kind: "Gateway", Name: g.Name, UID: g.UID, Controller: new(true)},
	}
	svc.Spec.Type = corev1.ServiceTypeExternalName
	svc.Spec.ExternalName = gateways.ServiceName(g.Gateway) + "." + routing.Namespace + ".svc." + domain
	return svc
}

// aliasTasks write the aliases of the Gateways and delete all others. A Gateway whose alias cannot have its name gets a problem.
func (c *controller) aliasTasks(s *store.Snapshot, list []gateways.Gateway) (tasks []*task, problems []ingresses.Problem) {
	apiVersion := gatewayv1.GroupName + "/v1"
	if k, ok := servedKind(s.Codec().Kinds(), gateways.Gateways); ok {
		apiVersion = k.APIVersion()
	}
	wanted := map[api.Key]bool{}
	for _, g := range list {
		key := api.Key{Resource: "services", Namespace: g.Namespace, Name: aliasName(g.Name)}
		wanted[key] = true
		have, exists := s.Lookup(key).(*corev1.Service)
		switch obj := s.Lookup(g.Key()); {
		case g.Class != nil: // it has no namespace, and its address is fixed
		case obj == nil || g.DeletionTimestamp != nil: // the garbage collector may be deleting the alias
		case exists && !isAlias(have):
			message := "another Service has the name " + key.Name + ", so the Gateway has no DNS name in its namespace; rename that Service"
			problems = append(problems, ingresses.Problem{Object: obj, Reason: "ServiceNameTaken", Message: message})
		default:
			if want := alias(g, have, apiVersion, c.domain); !equality.Semantic.DeepEqual(have, want) {
				tasks = append(tasks, c.aliasTask(obj, want, s.Revision()))
			}
		}
	}
	for r := range s.Scan("services", "", api.Key{}) {
		if wanted[r.Key] || r.Index.Deleting || !strings.HasPrefix(r.Name, servicePrefix) {
			continue
		}
		if svc := decode[corev1.Service](s, r); isAlias(svc) {
			remove := func(ctx context.Context) (api.Object, error) {
				return nil, reconcile.DeleteAll(ctx, c.write, []*api.Record{r})
			}
			tasks = append(tasks, &task{id: r.UID, about: svc, reason: reasonNotWritten, version: svc.ResourceVersion, write: remove})
		}
	}
	return tasks, problems
}

// aliasTask updates an alias or, if it has no resourceVersion, creates it.
func (c *controller) aliasTask(gateway api.Object, want *corev1.Service, revision uint64) *task {
	version := want.ResourceVersion
	write := c.write.Update
	if version == "" {
		version = fmt.Sprint("missing at ", revision)
		write = c.write.Create
	}
	return &task{
		id:      "alias of " + string(gateway.GetUID()),
		about:   gateway,
		reason:  reasonNotWritten,
		version: version,
		value:   []any{want.Labels, want.Annotations, want.Spec.ExternalName},
		write:   func(ctx context.Context) (api.Object, error) { return write(ctx, want.DeepCopy()) },
	}
}
