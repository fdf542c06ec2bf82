package deploy

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// recordKey is the key of the record in the ConfigMap projects.RecordName.
const recordKey = "record.json"

// record is what later commands need to know of earlier ones.
type record struct {
	Project string `json:"project"`
	Node    string `json:"node"`
	// Replicated means that the pods only prefer Node, and may run on all nodes with the Architecture.
	Replicated   bool   `json:"replicated,omitempty"`
	Architecture string `json:"architecture,omitempty"`
	// Named means that Compose did not create the namespace.
	Named bool `json:"named,omitempty"`
	// Last is the origin of the last `up`.
	Last Origin `json:"last,omitzero"`

	Skip                []string                    `json:"skip,omitempty"`
	WithoutDockerSocket bool                        `json:"withoutDockerSocket,omitempty"`
	Choices             map[string]translate.Choice `json:"choices,omitempty"`

	// Granted has the signatures of the privileges and host paths that a user has seen.
	Granted []string `json:"granted,omitempty"`
	// Mounts says where the services have their data. It outlives `down`.
	Mounts []mount `json:"mounts,omitempty"`
	// Backups says which paths of the node are backed up.
	Backups map[string]coverage `json:"backups,omitempty"`
	// Update is the last update with a restore point, until its services have come up.
	Update *unconfirmed `json:"update,omitempty"`
	// Filling lists the claims whose import has begun, and that no pod has used. They may be older than their source.
	Filling []string `json:"filling,omitempty"`
	// Uploaded has the times at which claims were filled from bind mounts, and Pulled the times at which images with a
	// pull_policy such as daily were pulled.
	Uploaded map[string]time.Time `json:"uploaded,omitempty"`
	Pulled   map[string]time.Time `json:"pulled,omitempty"`
}

// Origin says where a project's files are.
type Origin struct {
	Directory string   `json:"directory,omitempty"`
	Files     []string `json:"files,omitempty"`
}

// mount is a service's mount of a claim or of a path on a node.
type mount struct {
	Service  string `json:"service"`
	Target   string `json:"target"`
	ReadOnly bool   `json:"readOnly,omitempty"`

	Node     string `json:"node,omitempty"`
	HostPath string `json:"hostPath,omitempty"`
	// Bound is the place to which symbolic links may lead HostPath.
	Bound string `json:"bound,omitempty"`
	// ByOptions means that HostPath is the device in a volume's driver_opts.
	ByOptions bool `json:"byOptions,omitempty"`

	Claim   string `json:"claim,omitempty"`
	SubPath string `json:"subPath,omitempty"`
	// Volume is Docker's name of a named volume.
	Volume string `json:"volume,omitempty"`
	// Disposable means that Docker's `down -v` would remove the data: they are no bind mount and no external volume.
	Disposable bool `json:"disposable,omitempty"`
}

// writesDataToNode reports whether the service can keep data in a path of the node.
func (m mount) writesDataToNode() bool {
	return m.HostPath != "" && !m.ReadOnly && hostdirs.MayHaveData(m.HostPath)
}

// source names the place of the data.
func (m mount) source() string {
	if m.Claim == "" {
		return m.HostPath + " on node " + m.Node
	}
	return "claim " + path.Join(m.Claim, m.SubPath)
}

func decodeRecord(stored *corev1.ConfigMap) (record, error) {
	var r record
	if err := json.Unmarshal([]byte(stored.Data[recordKey]), &r); err != nil {
		return r, fmt.Errorf("ConfigMap %s/%s is not the record of a Compose project: %w; correct it, or choose another namespace",
			stored.Namespace, stored.Name, err)
	}
	return r, nil
}

// sameRecord reports whether two ConfigMaps have the same record, or are both missing.
func sameRecord(a, b *corev1.ConfigMap) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Data[recordKey] == b.Data[recordKey]
}

// located is a record with its namespace.
type located struct {
	record
	namespace string
}

// records returns the records in a namespace, or in all namespaces. It skips a record that is damaged, or whose project
// the namespace does not name: any tenant can write a ConfigMap, but only an administrator can write a namespace.
func records(ctx context.Context, kube kubernetes.Interface, namespace string) ([]located, error) {
	list, err := kube.CoreV1().ConfigMaps(namespace).List(ctx, metav1.ListOptions{
		LabelSelector: projects.ProjectLabel,
		FieldSelector: "metadata.name=" + projects.RecordName,
	})
	if err != nil {
		return nil, err
	}
	var all []located
	for i := range list.Items {
		r, err := decodeRecord(&list.Items[i])
		if err != nil {
			continue
		}
		home, err := optional(kube.CoreV1().Namespaces().Get(ctx, list.Items[i].Namespace, metav1.GetOptions{}))
		if err != nil {
			return nil, err
		}
		if home != nil && namesProject(home, r.Project) {
			all = append(all, located{r, home.Name})
		}
	}
	return all, nil
}

func namesProject(namespace *corev1.Namespace, project string) bool {
	value := translate.ProjectLabelValue(project)
	if value == "" { // it would match every namespace that lacks the label
		return false
	}
	return namespace.Labels[projects.ProjectLabel] == value || namespace.Annotations[projects.ProjectLabel] == value
}

// annotateNamespace names the project in a namespace that Compose did not create. The label would also admit the
// namespace's pods to shared networks, and make -n unnecessary.
func (p *rollout) annotateNamespace(ctx context.Context) error {
	if namesProject(p.namespace, p.Name) {
		return nil
	}
	patch := fmt.Appendf(nil, `{"metadata": {"annotations": {%q: %q}}}`, projects.ProjectLabel, p.scope.label())
	options := metav1.PatchOptions{FieldManager: fieldManager}
	_, err := p.Kube.CoreV1().Namespaces().Patch(ctx, p.Namespace, types.MergePatchType, patch, options)
	return err
}
