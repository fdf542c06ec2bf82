package apps

import (
	"cmp"
	"fmt"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	"k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
)

// StatefulSet returns the definition of the StatefulSet kind.
func StatefulSet() *api.Kind {
	return api.WithStatus(&api.Kind{
		Group: "apps", Version: "v1", Kind: "StatefulSet",
		Resource: "statefulsets", Singular: "statefulset",
		Warn:         api.Warn(warnStatefulSet),
		ShortNames:   []string{"sts"},
		Categories:   []string{"all"},
		Namespaced:   true,
		Verbs:        api.AllVerbs(),
		Subresources: scaleOnly(),
		// Its name is the prefix of the pods' names, which are host names.
		ValidName:      validation.NameIsDNSLabel,
		New:            func() api.Object { return &appsv1.StatefulSet{} },
		Default:        api.On(defaultStatefulSet),
		OnDecode:       api.On(nameClaimKind),
		Validate:       api.Check(validateStatefulSet),
		ValidateUpdate: api.CheckPair(validateStatefulSetUpdate),
		ValidateStatus: api.CheckPair(validateStatefulSetStatus),
		Columns: append([]metav1.TableColumnDefinition{
			api.NameColumn(),
			api.TextColumn("Ready", "How many pods are ready, out of those wanted."),
			api.AgeColumn(),
		}, api.TemplateColumns("")[:2]...),
		Cells: api.Row(func(s *appsv1.StatefulSet, now time.Time) []any {
			t := &s.Spec.Template.Spec
			return []any{
				s.Name, fmt.Sprintf("%d/%d", s.Status.ReadyReplicas, ptr.Deref(s.Spec.Replicas, 0)), api.Age(s.CreationTimestamp, now),
				podspec.ContainerNames(t), podspec.Images(t),
			}
		}),
		Scale: &api.Scale{
			Get: func(obj api.Object) (autoscalingv1.ScaleSpec, autoscalingv1.ScaleStatus) {
				s := obj.(*appsv1.StatefulSet)
				return scaleOf(s.Spec.Replicas, s.Status.Replicas, s.Spec.Selector)
			},
			Set: func(obj api.Object, n int32) { obj.(*appsv1.StatefulSet).Spec.Replicas = &n },
		},
	}, func(s *appsv1.StatefulSet) *appsv1.StatefulSetSpec { return &s.Spec },
		func(s *appsv1.StatefulSet) *appsv1.StatefulSetStatus { return &s.Status })
}

// nameClaimKind sets the type metadata of the claim templates, which is not part
// of the stored bytes.
func nameClaimKind(s *appsv1.StatefulSet) {
	for i := range s.Spec.VolumeClaimTemplates {
		s.Spec.VolumeClaimTemplates[i].TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "PersistentVolumeClaim"}
	}
}

func defaultStatefulSet(s *appsv1.StatefulSet) {
	spec := &s.Spec
	api.SetDefault(&spec.Replicas, 1)
	api.SetDefault(&spec.RevisionHistoryLimit, defaultHistory)
	spec.PodManagementPolicy = cmp.Or(spec.PodManagementPolicy, appsv1.OrderedReadyPodManagement)
	u := &spec.UpdateStrategy
	if u.Type == "" { // with an explicit type, a default that nobody owns would block a later apply of OnDelete
		u.Type = appsv1.RollingUpdateStatefulSetStrategyType
		api.SetDefault(&u.RollingUpdate, appsv1.RollingUpdateStatefulSetStrategy{})
	}
	if u.Type == appsv1.RollingUpdateStatefulSetStrategyType && u.RollingUpdate != nil {
		api.SetDefault(&u.RollingUpdate.Partition, 0)
		api.SetDefault(&u.RollingUpdate.MaxUnavailable, intstr.FromInt32(1))
	}
	api.SetDefault(&spec.PersistentVolumeClaimRetentionPolicy, appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy{})
	for _, p := range []*appsv1.PersistentVolumeClaimRetentionPolicyType{
		&spec.PersistentVolumeClaimRetentionPolicy.WhenDeleted, &spec.PersistentVolumeClaimRetentionPolicy.WhenScaled,
	} {
		if *p == "" {
			*p = appsv1.RetainPersistentVolumeClaimRetentionPolicyType
		}
	}
	nameClaimKind(s)
	for i := range spec.VolumeClaimTemplates {
		podspec.DefaultClaim(&spec.VolumeClaimTemplates[i])
	}
	podspec.DefaultTemplate(&spec.Template)
}
