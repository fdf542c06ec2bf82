package volumesnapshot

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	snapshotv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// definitions has the standard CustomResourceDefinitions, unchanged from the module
// github.com/kubernetes-csi/external-snapshotter/client/v8 (copyright The Kubernetes Authors, Apache License 2.0).
//
//go:embed definitions/*.yaml
var definitions embed.FS

// definitionOf returns the standard definition of a resource.
func definitionOf(resource string) (*apiextensionsv1.CustomResourceDefinition, error) {
	plural, _, _ := strings.Cut(resource, ".")
	text, err := definitions.ReadFile("definitions/" + snapshots.Group + "_" + plural + ".yaml")
	if err != nil {
		return nil, err
	}
	var crd apiextensionsv1.CustomResourceDefinition
	return &crd, yaml.Unmarshal(text, &crd)
}

// askingResources are the resources whose objects can ask for the definitions.
var askingResources = []string{claimsResource, "deployments.apps", "statefulsets.apps"}

// asks reports whether an object asks for the definitions.
func asks(s *store.Snapshot, r *api.Record) bool {
	obj, err := store.Decode[api.Object](s, r)
	if err != nil {
		return false
	}
	if r.Resource == claimsResource {
		return obj.GetAnnotations()[snapshots.Wanted] == "true"
	}
	return obj.GetAnnotations()[podspec.AutoRollback] == podspec.WithData
}

func anybodyAsks(s *store.Snapshot) bool {
	for _, resource := range askingResources {
		for r := range s.Scan(resource, "", api.Key{}) {
			if asks(s, r) {
				return true
			}
		}
	}
	return false
}

func definitionInputs() []reconcile.Input {
	keys := func(e store.Event, s *store.Snapshot) []reconcile.Key {
		var relevant bool
		switch key := e.Key(); {
		case slices.Contains(askingResources, key.Resource):
			relevant = e.New != nil && !snapshots.Defined(s) && asks(s, e.New)
		default:
			relevant = key == settings.Key || key.Resource == snapshots.ClassResource || isDefinition(key)
		}
		if !relevant {
			return nil
		}
		return []reconcile.Key{{}}
	}
	var inputs []reconcile.Input
	for _, resource := range append([]string{settings.Key.Resource, definitionsResource, snapshots.ClassResource}, askingResources...) {
		inputs = append(inputs, reconcile.Input{Resource: resource, Keys: keys})
	}
	return inputs
}

const definitionsResource = "customresourcedefinitions.apiextensions.k8s.io"

func isDefinition(key api.Key) bool {
	return key.Resource == definitionsResource && slices.Contains(snapshots.Resources(), key.Name)
}

// install creates the definitions that are wanted and missing, and then the default class. It never changes or
// deletes either.
func (c *controller) install(ctx context.Context, s *store.Snapshot, _ reconcile.Key) (time.Duration, error) {
	switch mode := settings.Read(s).VolumeSnapshots; {
	case mode == settings.SnapshotsOff:
		return 0, nil
	case snapshots.Defined(s):
		return 0, c.createClass(ctx, s)
	case mode == settings.SnapshotsOnDemand && !anybodyAsks(s):
		return 0, nil
	}
	for _, resource := range snapshots.Resources() {
		if _, exists := s.Get(snapshots.DefinitionKey(resource)); exists {
			continue
		}
		crd, err := definitionOf(resource)
		if err == nil {
			_, err = c.write.Create(ctx, crd)
		}
		if err != nil && !errors.Is(err, apierr.ErrAlreadyExists) {
			return 0, fmt.Errorf("install the definition %s: %w", resource, err)
		}
	}
	return 0, nil
}

// lacksClass reports whether the driver has no default class, and the name local is free.
func lacksClass(classes []*snapshots.Class) bool {
	return !slices.ContainsFunc(classes, func(class *snapshots.Class) bool { return class.Name == claims.LocalClass || isDefault(class) })
}

// createClass creates the class local if it is lacking.
func (c *controller) createClass(ctx context.Context, s *store.Snapshot) error {
	classes, err := snapshots.Classes(s)
	if err != nil {
		return err
	}
	if !lacksClass(classes) {
		return nil
	}
	if err := s.Codec().Catalog().Sync(ctx); err != nil {
		return err
	}
	if _, served := s.Codec().Kinds().ByKey(snapshots.ClassResource); !served { // the definition's status will change
		return nil
	}
	_, err = c.write.Create(ctx, snapshots.Object(&snapshots.Class{
		ObjectMeta:     metav1.ObjectMeta{Name: claims.LocalClass, Annotations: map[string]string{defaultClass: "true"}},
		Driver:         claims.LocalDriver,
		DeletionPolicy: snapshotv1.VolumeSnapshotContentDelete,
	}))
	if errors.Is(err, apierr.ErrAlreadyExists) {
		return nil
	}
	return err
}

// isDefault reports whether a class is a default class of the built-in driver. Each driver has its own default.
func isDefault(class *snapshots.Class) bool {
	return class.Driver == claims.LocalDriver && class.Annotations[defaultClass] == "true"
}
