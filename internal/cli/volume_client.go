package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// volumes is for the commands that bring data back: they check and write their requests themselves. The default namespace is
// the kubeconfig's.
type volumes struct {
	kube        kubernetes.Interface
	nodes       transfers.Nodes
	namespace   string
	out, errOut io.Writer
	line        *statusLine
}

func (s *session) volumes() (*volumes, error) {
	config, err := s.flags.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	v := &volumes{nodes: serviceNodes{s}, out: s.Out, errOut: s.ErrOut, line: &s.line}
	v.namespace, _, err = s.flags.ToRawKubeConfigLoader().Namespace()
	if err != nil {
		return nil, err
	}
	v.kube, err = kubernetes.NewForConfig(config)
	return v, err
}

// ops returns the client for the requests in the namespace.
func (v *volumes) ops() *transfers.Client {
	return &transfers.Client{Objects: restObjects{v.kube}, Nodes: v.nodes, Namespace: v.namespace, Report: printedReport{out: v.errOut}}
}

// deleted is the deleted volume of a claim, whose data a node still has.
type deleted struct{ transfers.Deleted }

// deleted returns the deleted volumes of a namespace, or of all namespaces if namespace is empty. Nodes that fail to list their
// volumes are reported, and returned as failed.
func (v *volumes) deleted(ctx context.Context, namespace string) (out []deleted, failed []string, err error) {
	all, unlisted, err := v.ops().Deleted(ctx, namespace, "")
	for _, d := range all {
		out = append(out, deleted{d})
	}
	for _, n := range unlisted {
		failed = append(failed, n.Node)
		printUnlisted(v.errOut, &wherryv1.UnlistedNode{Node: n.Node, Error: n.Err.Error()})
	}
	return out, failed, err
}

// trashTimeout is how long a command waits for the data of deleted claims to arrive in the trash.
const trashTimeout = 30 * time.Second

// awaitTrash waits until the volumes of the namespace's deleted claims are in the trash or retained. Until
// then, nothing lists their data. It returns the nodes that are late.
func (v *volumes) awaitTrash(ctx context.Context) ([]string, error) {
	deadline := time.Now().Add(trashTimeout)
	for {
		late, err := v.leaving(ctx)
		if err != nil || len(late) == 0 || time.Now().After(deadline) {
			return late, err
		}
		wake.Sleep(ctx, transfers.FollowInterval)
	}
}

// leaving returns the nodes of the namespace's volumes that have lost their claims, and are not released yet.
func (v *volumes) leaving(ctx context.Context) ([]string, error) {
	pvs, err := v.kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	list, err := v.kube.CoreV1().PersistentVolumeClaims(v.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	var nodes []string
	for i := range pvs.Items {
		pv := &pvs.Items[i]
		ref := pv.Spec.ClaimRef
		boundInNamespace := ref != nil && ref.Namespace == v.namespace && ref.UID != ""
		if !boundInNamespace || claims.LocalNode(pv) == "" || transfers.IsReleased(pv) {
			continue
		}
		switch {
		case claimIn(list.Items, pv) != nil:
		case transfers.AwaitsOnlyReplicas(pv):
			nodes = append(nodes, slices.DeleteFunc(claims.Holders(pv), func(node string) bool { return node == claims.Home(pv) })...)
		default:
			nodes = append(nodes, claims.Home(pv))
		}
	}
	return nodes, nil
}

// claimIn returns the claim of a list to which a volume is bound, or nil.
func claimIn(list []corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) *corev1.PersistentVolumeClaim {
	return claims.ClaimOf(pv, func(namespace, name string) *corev1.PersistentVolumeClaim {
		for i := range list {
			if list[i].Namespace == namespace && list[i].Name == name {
				return &list[i]
			}
		}
		return nil
	})
}

// done says that the claim has its data.
func (v *volumes) done(t transfers.Target, what string) {
	printDone(v.out, v.namespace, t.Claim.Name, t.Node, what, t.Replaces)
}

// transferError adds the subject to an error of transfers.Client.Follow.
func transferError(ctx context.Context, subject string, err error) error {
	if ctx.Err() != nil && !errors.Is(err, transfers.ErrGivenUp) {
		return errContinues(subject, err)
	}
	return transfers.Describe(subject, err)
}

// serviceNodes implements transfers.Nodes by the service Volumes.
type serviceNodes struct{ *session }

// Look implements transfers.Nodes.
func (s serviceNodes) Look(ctx context.Context, node, volume string) error {
	conn, err := s.connect("")
	if err != nil {
		return err
	}
	defer conn.Close()
	return inspect(ctx, wherryv1.NewVolumesClient(conn), node, volume)
}

// inspect returns the result of InspectVolume as that of transfers.Nodes.Look.
func inspect(ctx context.Context, service wherryv1.VolumesClient, node, volume string) error {
	switch found, err := service.InspectVolume(ctx, &wherryv1.InspectVolumeRequest{Volume: volume, Node: node}); {
	case transfers.RefusesCaller(err):
		return err
	case err != nil:
		return apierr.Unavailable("%s", err.Error()) // no other kind may pass for an answer about the data
	case found.GetBusy():
		return apierr.Conflict("persistentvolumes", volume, errors.New("its data are in use"))
	case !found.GetPresent():
		return fmt.Errorf("node %s: %w", node, apierr.NotFound("persistentvolumes", volume))
	}
	return nil
}

// Deleted implements transfers.Nodes.
func (s serviceNodes) Deleted(ctx context.Context, node string) (list []corev1.PersistentVolume, failed error) {
	conn, err := s.connect("")
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	stream, err := wherryv1.NewVolumesClient(conn).ListDeletedVolumes(ctx, &wherryv1.ListDeletedVolumesRequest{Node: node})
	err = receiveAll(stream, err, func(r *wherryv1.ListDeletedVolumesResponse) error {
		if r.GetUnlisted() != nil {
			failed = errors.New(r.GetUnlisted().GetError())
		}
		if r.GetVolume() == nil || r.GetVolume().GetReleased() {
			return nil
		}
		var pv corev1.PersistentVolume
		if err := json.Unmarshal([]byte(r.GetVolume().GetVolumeJson()), &pv); err != nil {
			return err
		}
		list = append(list, pv)
		return nil
	})
	return list, cmp.Or(err, failed)
}

// restObjects implements transfers.Objects by Kubernetes' REST API.
type restObjects struct{ kube kubernetes.Interface }

func (o restObjects) request(verb string, t api.Target) *rest.Request {
	client := o.kube.CoreV1().RESTClient()
	switch t.Group {
	case appsv1.GroupName:
		client = o.kube.AppsV1().RESTClient()
	case batchv1.GroupName:
		client = o.kube.BatchV1().RESTClient()
	case storagev1.GroupName:
		client = o.kube.StorageV1().RESTClient()
	}
	r := client.Verb(verb).NamespaceIfScoped(t.Namespace, t.Namespace != "").Resource(t.Resource)
	if t.Name != "" {
		r.Name(t.Name)
	}
	return r
}

// Get implements transfers.Objects.
func (o restObjects) Get(ctx context.Context, t api.Target) (api.Object, error) {
	if t.Name == "" {
		return nil, errors.New("resource name may not be empty")
	}
	obj := emptyObject(t.Resource)
	return obj, o.request(http.MethodGet, t).Do(ctx).Into(obj)
}

func emptyObject(resource string) api.Object {
	switch resource {
	case claimsResource:
		return &corev1.PersistentVolumeClaim{}
	case nodesResource:
		return &corev1.Node{}
	case "storageclasses":
		return &storagev1.StorageClass{}
	default:
		return &corev1.PersistentVolume{}
	}
}

// List implements transfers.Objects. It ignores the selection.
func (o restObjects) List(ctx context.Context, t api.Target, _ api.Selection) (all []api.Object, err error) {
	list := map[string]runtime.Object{
		claimsResource:      &corev1.PersistentVolumeClaimList{},
		nodesResource:       &corev1.NodeList{},
		"persistentvolumes": &corev1.PersistentVolumeList{},
		"pods":              &corev1.PodList{},
		"deployments":       &appsv1.DeploymentList{},
		"statefulsets":      &appsv1.StatefulSetList{},
		"cronjobs":          &batchv1.CronJobList{},
	}[t.Resource]
	if err := o.request(http.MethodGet, t).Do(ctx).Into(list); err != nil {
		return nil, err
	}
	err = meta.EachListItem(list, func(item runtime.Object) error {
		all = append(all, item.(api.Object))
		return nil
	})
	return all, err
}

// Create implements transfers.Objects, for volumes.
func (o restObjects) Create(ctx context.Context, obj api.Object) (api.Object, error) {
	return o.kube.CoreV1().PersistentVolumes().Create(ctx, obj.(*corev1.PersistentVolume), metav1.CreateOptions{})
}

// Update implements transfers.Objects, for volumes.
func (o restObjects) Update(ctx context.Context, obj api.Object) (api.Object, error) {
	return o.kube.CoreV1().PersistentVolumes().Update(ctx, obj.(*corev1.PersistentVolume), metav1.UpdateOptions{})
}

// CheckCreate implements transfers.Objects, for claims.
func (o restObjects) CheckCreate(ctx context.Context, obj api.Object) error {
	dryRun := metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
	_, err := o.kube.CoreV1().PersistentVolumeClaims(obj.GetNamespace()).Create(ctx, obj.(*corev1.PersistentVolumeClaim), dryRun)
	return err
}

// CheckUpdate implements transfers.Objects. No command needs it.
func (restObjects) CheckUpdate(context.Context, api.Object) error { return errors.ErrUnsupported }
