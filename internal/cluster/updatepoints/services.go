package updatepoints

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

var (
	workloadResources = []string{"deployments.apps", "jobs.batch"}
	supportResources  = []string{"secrets", "services", "ingresses.networking.k8s.io", "networkpolicies.networking.k8s.io"}
)

// service is the workload of a Compose service.
type service struct {
	api.Object
	// support has the other objects that the workload needs. removed means that it no longer exists.
	support []api.Object
	removed bool
	// unwanted means that it is removed, and that the update does not create it again. Its file may no longer have it.
	unwanted bool
	// mentioned is the result of mentionedHosts.
	mentioned map[string]bool
}

// description is the part of projects.ServicesAnnotation that a point depends on.
type description struct {
	Replicas  int32
	DependsOn []struct{ Service string }
}

func (s *service) description() description {
	d := description{Replicas: 1}
	if text := s.GetAnnotations()[projects.ServicesAnnotation]; len(text) <= projects.MaxAnnotationSize {
		_ = json.Unmarshal([]byte(text), &d) // `up` refuses a damaged annotation
	}
	return d
}

func (s *service) template() *corev1.PodTemplateSpec { return savedobjects.TemplateOf(s.Object) }

// uses reports whether the service depends on another, or has one of its host names in a variable or an argument.
func (s *service) uses(other *service) bool {
	if s.dependsOn(other) {
		return true
	}
	return !other.unwanted && slices.ContainsFunc(other.hostNames(), func(name string) bool { return s.mentioned[name] })
}

// hostNames returns the names by which other services reach the service.
func (s *service) hostNames() []string {
	names := []string{s.GetName()}
	for _, obj := range s.support {
		if svc, isService := obj.(*corev1.Service); isService {
			for _, network := range projects.MembershipsOf(svc) {
				names = append(names, network.Names...)
			}
		}
	}
	return names
}

// hostOrPath matches a word, or an element of a path with its slash. After the two slashes of a URL, it matches the host alone.
var hostOrPath = regexp.MustCompile(`//|/?[-\w.]+`)

// mentionedHosts returns the words in the service's variables and arguments that could be host names.
func (s *service) mentionedHosts() map[string]bool {
	var texts, secrets []string
	spec := &s.template().Spec
	for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
		texts = slices.Concat(texts, c.Command, c.Args)
		for _, v := range c.Env {
			texts = append(texts, v.Value)
			if v.ValueFrom != nil && v.ValueFrom.SecretKeyRef != nil {
				secrets = append(secrets, v.ValueFrom.SecretKeyRef.Name)
			}
		}
		for _, from := range c.EnvFrom {
			if from.SecretRef != nil {
				secrets = append(secrets, from.SecretRef.Name)
			}
		}
	}
	for _, obj := range s.support {
		if secret, isSecret := obj.(*corev1.Secret); isSecret && slices.Contains(secrets, secret.Name) {
			for _, value := range secret.Data {
				texts = append(texts, string(value))
			}
		}
	}
	words := map[string]bool{}
	for _, word := range hostOrPath.FindAllString(strings.ToLower(strings.Join(texts, " ")), -1) {
		words[word] = true
	}
	return words
}

func (s *service) dependsOn(other *service) bool {
	offered := map[string]bool{}
	for _, o := range projects.ServicesOf(other.GetAnnotations()) {
		offered[o.Name] = true
	}
	for _, d := range s.description().DependsOn {
		if offered[d.Service] {
			return true
		}
	}
	return false
}

func (s *service) claims() []string { return savedobjects.WrittenClaims(s.Object) }

// isOutdated reports whether a hold keeps the service's images from starting on one of its claims.
func (s *service) isOutdated(snap *store.Snapshot) bool {
	return slices.ContainsFunc(s.claims(), func(name string) bool {
		v := rollback.Workload{Object: s.Object}.VolumeOf(name, snap.Lookup)
		return v != nil && len(claims.OtherImages(claims.HoldOf(v).Images, savedobjects.ImagesOn(name, s.Object))) > 0
	})
}

// needs reports whether the service cannot run as before without an object of its project.
func (s *service) needs(obj api.Object) bool {
	switch obj.(type) {
	case *corev1.Secret:
		isFiles := podspec.Enabled(obj, podspec.RestoreWithData)
		return isFiles || savedobjects.Reads(s.Object, api.Key{Resource: "secrets", Name: obj.GetName()})
	default: // the policies of the networks belong to no single service
		return cmp.Or(obj.GetLabels()[projects.ServiceLabel], s.GetName()) == s.GetName()
	}
}

// liveServices returns the services that a namespace has now.
func liveServices(snap *store.Snapshot, namespace string) (all []*service, _ error) {
	project := ProjectOf(snap, namespace)
	var support []api.Object
	for _, resource := range slices.Concat(supportResources, workloadResources) {
		list, err := store.List[api.Object](snap, resource, namespace)
		if err != nil {
			return nil, err
		}
		for _, obj := range list {
			switch {
			case project == "" || obj.GetLabels()[projects.ProjectLabel] != project:
			case savedobjects.IsService(obj):
				s := &service{Object: obj}
				s.support = filter.Slice(support, s.needs)
				all = append(all, s)
			default:
				support = append(support, obj)
			}
		}
	}
	return all, nil
}

// services returns what has last run in the namespace: the live services, and the services that `down` has removed.
func (l *Log) services(snap *store.Snapshot) ([]*service, error) {
	all, err := liveServices(snap, l.namespace)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(l.Removed)) {
		objects, err := restorerecord.Replaced(snap, l.Removed[name].ID)
		if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(objects, savedobjects.IsService)
		if i >= 0 && !slices.ContainsFunc(all, func(s *service) bool { return s.GetName() == name }) {
			all = append(all, &service{Object: objects[i], support: slices.Concat(objects[:i], objects[i+1:]), removed: true})
		}
	}
	return all, nil
}

// puts returns the changes that store objects under an ID. Of several objects with one key, the first counts.
func puts(snap *store.Snapshot, id string, objects []api.Object) (changes []store.Change, _ error) {
	for _, obj := range objects {
		kind, _ := snap.Codec().Kinds().Of(obj) // all are built in
		put, err := restorerecord.PutReplaced(id, kind.Key(obj.GetNamespace(), obj.GetName()), obj)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(changes, func(c store.Change) bool { return c.Key == put.Key }) {
			changes = append(changes, put)
		}
	}
	return changes, nil
}

// Remember stores the services of a namespace, each until another workload has its name. Many people update by `down` and `up`.
func Remember(ctx context.Context, st store.Store, namespace string) error {
	snap, err := st.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return err
	}
	live, err := liveServices(snap, namespace)
	for _, s := range live {
		err = errors.Join(err, change(ctx, st, namespace, func(snap *store.Snapshot, l *Log) ([]store.Change, error) {
			r := removed{ID: restorerecord.NewID(), UID: s.GetUID()}
			if l.Removed == nil {
				l.Removed = map[string]removed{}
			}
			l.Removed[s.GetName()] = r
			return puts(snap, r.ID, append(slices.Clone(s.support), s.Object))
		}))
	}
	return err
}
