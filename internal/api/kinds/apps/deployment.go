package apps

import (
	"cmp"
	"fmt"
	"maps"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
)

// The defaults of a deployment.
const (
	defaultHistory  = 10
	defaultProgress = 600
	defaultPart     = "25%"
)

// Deployment returns the definition of the Deployment kind.
func Deployment() *api.Kind {
	status := appsv1.DeploymentStatus{}.SwaggerDoc()
	k := api.WithStatus(&api.Kind{
		Group: "apps", Version: "v1", Kind: "Deployment",
		Resource: "deployments", Singular: "deployment",
		Warn:           api.Warn(warnDeployment),
		ShortNames:     []string{"deploy"},
		Categories:     []string{"all"},
		Namespaced:     true,
		Verbs:          api.AllVerbs(),
		Subresources:   scaleOnly(),
		New:            func() api.Object { return &appsv1.Deployment{} },
		Default:        api.On(defaultDeployment),
		Validate:       api.Check(validateDeployment),
		ValidateUpdate: api.CheckPair(validateDeploymentUpdate),
		ValidateStatus: api.CheckPair(validateDeploymentStatus),
		Columns: append([]metav1.TableColumnDefinition{
			api.NameColumn(),
			api.TextColumn("Ready", "How many pods are ready, out of those wanted."),
			api.TextColumn("Up-to-date", status["updatedReplicas"]),
			api.TextColumn("Available", status["availableReplicas"]),
			api.AgeColumn(),
		}, api.TemplateColumns(appsv1.DeploymentSpec{}.SwaggerDoc()["selector"])...),
		Cells: api.Row(func(d *appsv1.Deployment, now time.Time) []any {
			s := &d.Spec.Template.Spec
			return []any{
				d.Name, fmt.Sprintf("%d/%d", d.Status.ReadyReplicas, ptr.Deref(d.Spec.Replicas, 0)),
				int64(d.Status.UpdatedReplicas), int64(d.Status.AvailableReplicas), api.Age(d.CreationTimestamp, now),
				podspec.ContainerNames(s), podspec.Images(s), metav1.FormatLabelSelector(d.Spec.Selector),
			}
		}),
		Scale: &api.Scale{
			Get: func(obj api.Object) (autoscalingv1.ScaleSpec, autoscalingv1.ScaleStatus) {
				d := obj.(*appsv1.Deployment)
				return scaleOf(d.Spec.Replicas, d.Status.Replicas, d.Spec.Selector)
			},
			Set: func(obj api.Object, n int32) { obj.(*appsv1.Deployment).Spec.Replicas = &n },
		},
	}, func(d *appsv1.Deployment) *appsv1.DeploymentSpec { return &d.Spec },
		func(d *appsv1.Deployment) *appsv1.DeploymentStatus { return &d.Status })
	k.OnStatus = api.OnPair(func(d, old *appsv1.Deployment) {
		d.Spec = *old.Spec.DeepCopy()
		d.Labels = maps.Clone(old.Labels)
	})
	return k
}

func defaultDeployment(d *appsv1.Deployment) {
	s := &d.Spec
	api.SetDefault(&s.Replicas, 1)
	api.SetDefault(&s.RevisionHistoryLimit, defaultHistory)
	api.SetDefault(&s.ProgressDeadlineSeconds, defaultProgress)
	s.Strategy.Type = cmp.Or(s.Strategy.Type, appsv1.RollingUpdateDeploymentStrategyType)
	if s.Strategy.Type == appsv1.RollingUpdateDeploymentStrategyType {
		api.SetDefault(&s.Strategy.RollingUpdate, appsv1.RollingUpdateDeployment{})
		api.SetDefault(&s.Strategy.RollingUpdate.MaxUnavailable, intstr.FromString(defaultPart))
		api.SetDefault(&s.Strategy.RollingUpdate.MaxSurge, intstr.FromString(defaultPart))
	}
	podspec.DefaultTemplate(&s.Template)
}
