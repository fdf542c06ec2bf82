package ingress

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

// The annotations of ingressd's objects.
const (
	// hashAnnotation identifies the definition from which an object was last written.
	hashAnnotation = "wherry.dev/definition"
	// versionsAnnotation, on the DaemonSet, maps the nodes to their versions, in JSON.
	versionsAnnotation = "wherry.dev/node-versions"
	// keyAnnotation, on the pod template, is the UID of the key's Secret. ingressd reads the key only when it starts.
	keyAnnotation = "wherry.dev/key-uid"
)

// class creates or deletes the IngressClass. It leaves alone a class of that name that belongs to another controller.
func (c *controller) class(ctx context.Context, s *store.Snapshot, enabled bool) (err error) {
	switch have, exists := s.Lookup(classKey).(*networkingv1.IngressClass); {
	case enabled && !exists:
		_, err = c.write.Create(ctx, &networkingv1.IngressClass{
			ObjectMeta: meta(classKey), Spec: networkingv1.IngressClassSpec{Controller: ingresses.Controller},
		})
	case exists && ingresses.IsSetApart(have): // it would return without its annotations, and publish its Ingresses
	case !enabled && exists && have.Spec.Controller == ingresses.Controller:
		err = c.remove(ctx, s, classKey)
	}
	return err
}

// deploy writes ingressd's objects. The pods come after their rights and their key, and the Service after the pods.
func (c *controller) deploy(ctx context.Context, s *store.Snapshot, forIngresses, dns bool) error {
	nodes, err := store.List[*corev1.Node](s, "nodes", "")
	if err != nil {
		return err
	}
	var keyUID types.UID
	complete := func(obj api.Object, isNew bool) error {
		switch obj := obj.(type) {
		case *corev1.Secret:
			if isNew {
				obj.Data = map[string][]byte{"key": make([]byte, 32)}
				rand.Read(obj.Data["key"])
			}
		case *corev1.Service:
			if isNew {
				return restorePins(s, obj)
			}
		case *appsv1.DaemonSet:
			metav1.SetMetaDataAnnotation(&obj.Spec.Template.ObjectMeta, keyAnnotation, string(keyUID))
			return c.followVersions(ctx, s, obj, nodes)
		}
		return nil
	}
	// ensure creates a missing object. It overwrites an object only if the definition has changed, with a new version of Wherry, so
	// the changes of administrators and webhooks are not reverted. After an error it does nothing.
	ensure := func(key api.Key, want api.Object) (uid types.UID) {
		if err == nil {
			uid, err = c.ensure(ctx, s.Lookup(key), want, complete)
		}
		return uid
	}
	ensure(namespaceKey, namespace())
	ensure(accountKey, &corev1.ServiceAccount{ObjectMeta: meta(accountKey)})
	ensure(clusterRoleKey, clusterRole())
	ensure(clusterBindingKey, &rbacv1.ClusterRoleBinding{
		ObjectMeta: meta(clusterBindingKey), RoleRef: ref("ClusterRole"), Subjects: subjects(),
	})
	ensure(roleKey, namespaceRole())
	ensure(bindingKey, &rbacv1.RoleBinding{ObjectMeta: meta(bindingKey), RoleRef: ref("Role"), Subjects: subjects()})
	keyUID = ensure(secretKey, &corev1.Secret{ObjectMeta: meta(secretKey), Immutable: new(true)})
	ensure(daemonSetKey, daemonSet())
	if forIngresses {
		ensure(serviceKey, service(serviceKey, port("http", corev1.ProtocolTCP, 80), port("https", corev1.ProtocolTCP, 443)))
	}
	if dns { // a node on which port 53 is taken is left out of a whole Service
		ensure(dnsServiceKey, service(dnsServiceKey, port("dns", corev1.ProtocolUDP, 53), port("dns-tcp", corev1.ProtocolTCP, 53)))
	} else if err == nil {
		err = c.remove(ctx, s, dnsServiceKey)
	}
	return err
}

// ensure creates want if have is nil, and otherwise updates have if necessary. complete adds what is not part of the definition.
func (c *controller) ensure(ctx context.Context, have, want api.Object, complete func(api.Object, bool) error) (types.UID, error) {
	definition, err := json.Marshal(want)
	if err != nil {
		return "", err
	}
	h := fnv.New64a()
	h.Write(definition)
	hash := strconv.FormatUint(h.Sum64(), 36)
	next := want
	if have != nil {
		if have.GetDeletionTimestamp() != nil {
			return have.GetUID(), nil
		}
		next = have.DeepCopyObject().(api.Object)
		if have.GetAnnotations()[hashAnnotation] != hash {
			overwrite(next, want)
		}
	}
	next.SetAnnotations(labels.Merge(next.GetAnnotations(), labels.Set{hashAnnotation: hash}))
	if err := complete(next, have == nil); err != nil {
		return "", err
	}
	if have == nil {
		next, err = c.write.Create(ctx, next)
	} else if !equality.Semantic.DeepEqual(have, next) {
		_, err = c.write.Update(ctx, next)
	}
	if err != nil {
		return "", fmt.Errorf("write the objects of %s: %w", routing.Name, err)
	}
	return next.GetUID(), nil
}

// overwrite copies a definition into an object, except for the fields that are left to administrators.
func overwrite(obj, definition api.Object) {
	obj.SetLabels(labels.Merge(obj.GetLabels(), definition.GetLabels()))
	switch want := definition.(type) {
	case *rbacv1.ClusterRole:
		obj.(*rbacv1.ClusterRole).Rules = want.Rules
	case *rbacv1.Role:
		obj.(*rbacv1.Role).Rules = want.Rules
	case *rbacv1.ClusterRoleBinding:
		obj.(*rbacv1.ClusterRoleBinding).Subjects = want.Subjects
	case *rbacv1.RoleBinding:
		obj.(*rbacv1.RoleBinding).Subjects = want.Subjects
	case *corev1.Service:
		to := &obj.(*corev1.Service).Spec
		from := want.Spec
		to.Type = from.Type
		to.Selector = from.Selector
		to.Ports = from.Ports
		to.ExternalTrafficPolicy = from.ExternalTrafficPolicy
	case *appsv1.DaemonSet:
		set := obj.(*appsv1.DaemonSet)
		old := set.Spec.Template
		template := &set.Spec.Template
		set.Spec = want.Spec
		template.Labels = labels.Merge(old.Labels, template.Labels)
		template.Annotations = old.Annotations
		template.Spec.NodeSelector = old.Spec.NodeSelector
		template.Spec.Tolerations = old.Spec.Tolerations
	}
}

// followVersions records the nodes' versions, and replaces the pod of each node that has another version: its noded has made a new
// image. The template stays the same, because a node can report any version, and must not restart the pods of other nodes.
func (c *controller) followVersions(ctx context.Context, s *store.Snapshot, set *appsv1.DaemonSet, nodes []*corev1.Node) error {
	var known map[string]string
	unreadable := json.Unmarshal([]byte(set.Annotations[versionsAnnotation]), &known) != nil
	versions := map[string]string{}
	upgraded := map[string]bool{}
	for _, n := range nodes {
		if version := n.Status.NodeInfo.KubeletVersion; version != "" {
			versions[n.Name] = version
			if unreadable || cmp.Or(known[n.Name], version) != version {
				upgraded[n.Name] = true
			}
		}
	}
	if len(upgraded) > 0 {
		if err := c.outdatePods(ctx, s, set, upgraded); err != nil {
			return err
		}
	}
	text, err := json.Marshal(versions)
	set.Annotations[versionsAnnotation] = string(text)
	return err
}

// outdatePods takes the pods on some nodes out of their revision. The DaemonSet ends each once its successor is ready.
func (c *controller) outdatePods(ctx context.Context, s *store.Snapshot, set *appsv1.DaemonSet, nodes map[string]bool) error {
	for r := range s.OwnedBy(set.Namespace, string(set.UID), "pods") {
		pod := decode[corev1.Pod](s, r)
		if !nodes[pod.Spec.NodeName] {
			continue
		}
		pod = pod.DeepCopy()
		metav1.SetMetaDataLabel(&pod.ObjectMeta, appsv1.ControllerRevisionHashLabelKey, "before-upgrade")
		pod.ResourceVersion = "" // or a node could hold the controller up by rewriting the pod's status
		if _, err := c.write.Update(ctx, pod); apierr.IgnoreNotFound(err) != nil {
			return fmt.Errorf("replace pod %s: %w", pod.Name, err)
		}
	}
	return nil
}
