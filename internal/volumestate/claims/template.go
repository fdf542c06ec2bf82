package claims

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/safejson"
)

const (
	// TemplateAnnotation is the annotation of a local volume with a template of its claim, as JSON. An undelete
	// creates the claim from that template.
	TemplateAnnotation = LocalDriver + "/claim"
	// Replaced marks a volume whose claim was given other data by an undelete.
	Replaced = LocalDriver + "/replaced"
	// WasReplicated marks the description of data, or the claim in a backup, whose volume was replicated. The
	// class does not tell that of a converted claim.
	WasReplicated = LocalDriver + "/was-replicated"
	// DataSize is the annotation with the bytes that a volume takes on the disk, in a node's list of
	// deleted volumes.
	DataSize = LocalDriver + "/data-size"
)

// RestoreManager is the field manager of writes that bring an object back. It owns no fields: the object
// gets the managedFields that the write has.
const RestoreManager = "wherry-restore"

// maxTemplate limits the JSON of a template in the annotation TemplateAnnotation and in the catalog of backups, in bytes.
const maxTemplate = 32 << 10

// Template returns a claim as its authors have written it, without what binds it to a volume. A claim that
// is created from the template accepts the original manifest without a change.
func Template(c *corev1.PersistentVolumeClaim) *corev1.PersistentVolumeClaim {
	t := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Namespace:   c.Namespace,
			Name:        c.Name,
			Labels:      c.Labels,
			Annotations: OwnAnnotations(c),
		},
		Spec: *c.Spec.DeepCopy(),
	}
	t.Spec.VolumeName = ""
	t.Spec.StorageClassName = new(ClassOf(c))
	for _, entry := range c.ManagedFields {
		if entry.Subresource == "" && entry.Manager != "kube-controller-manager" && entry.Manager != "kube-scheduler" {
			t.ManagedFields = append(t.ManagedFields, entry)
		}
	}
	return t
}

// LimitedTemplate is like Template, but for a claim that is too large, it returns only what the claim needs to get a volume.
func LimitedTemplate(c *corev1.PersistentVolumeClaim) *corev1.PersistentVolumeClaim {
	t := Template(c)
	if _, fits := encodeTemplate(t); fits {
		return t
	}
	size := corev1.ResourceList{corev1.ResourceStorage: *t.Spec.Resources.Requests.Storage()}
	return &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: t.Namespace, Name: t.Name},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes:      distinctModes(t.Spec.AccessModes),
			Resources:        corev1.VolumeResourceRequirements{Requests: size},
			StorageClassName: t.Spec.StorageClassName,
			VolumeMode:       t.Spec.VolumeMode,
		},
	}
}

// encodeTemplate returns the JSON of a template, and reports whether it is within maxTemplate.
func encodeTemplate(t *corev1.PersistentVolumeClaim) (text string, fits bool) {
	if t.Size() > maxTemplate { // cheaper than JSON, and never longer
		return "", false
	}
	b, _ := json.Marshal(t) // API types always marshal
	return string(b), len(b) <= maxTemplate
}

// distinctModes removes repetitions, of which Kubernetes accepts any number.
func distinctModes(modes []corev1.PersistentVolumeAccessMode) (distinct []corev1.PersistentVolumeAccessMode) {
	for _, mode := range modes {
		if !slices.Contains(distinct, mode) {
			distinct = append(distinct, mode)
		}
	}
	return distinct
}

// OwnAnnotations returns the annotations of a claim that still apply when it is created again.
func OwnAnnotations(c *corev1.PersistentVolumeClaim) map[string]string {
	ofBinding := []string{"pv.kubernetes.io", "volume.kubernetes.io", "volume.beta.kubernetes.io"}
	own := maps.Clone(c.Annotations)
	maps.DeleteFunc(own, func(key, _ string) bool {
		domain, _, _ := strings.Cut(key, "/")
		return slices.Contains(ofBinding, domain) && key != corev1.BetaStorageClassAnnotation
	})
	return own
}

// WithTemplate returns a copy of v whose annotation TemplateAnnotation describes c, or v if that is so already.
// Only local volumes get the annotation. The volume of a claim that ends with its pod gets OfPodAnnotation instead.
func WithTemplate(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	if LocalNode(v) == "" {
		return v
	}
	v = withOfPod(v, ForPod(c))
	if ForPod(c) {
		return v
	}
	text, fits := encodeTemplate(Template(c))
	if !fits || v.Annotations[TemplateAnnotation] == text {
		return v
	}
	next := v.DeepCopy()
	metav1.SetMetaDataAnnotation(&next.ObjectMeta, TemplateAnnotation, text)
	return next
}

// withOfPod returns a copy of v with or without OfPodAnnotation, or v if that is so already. A user keeps the data of an ephemeral
// volume by removing the claim's owner.
func withOfPod(v *corev1.PersistentVolume, ofPod bool) *corev1.PersistentVolume {
	if metav1.HasAnnotation(v.ObjectMeta, OfPodAnnotation) == ofPod {
		return v
	}
	next := v.DeepCopy()
	delete(next.Annotations, OfPodAnnotation)
	if ofPod {
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, OfPodAnnotation, "true")
	}
	return next
}

// TemplateOf returns the template of the claim that a volume had, or nil.
func TemplateOf(v *corev1.PersistentVolume) *corev1.PersistentVolumeClaim {
	text := v.Annotations[TemplateAnnotation]
	if len(text) > maxTemplate {
		return nil
	}
	var c corev1.PersistentVolumeClaim
	if err := safejson.Unmarshal([]byte(text), &c); err != nil {
		return nil
	}
	return Template(&c) // a node may have written the text
}

// TemplateDigest identifies the text of a volume's template, which may be missing.
func TemplateDigest(v *corev1.PersistentVolume) string {
	sum := sha256.Sum256([]byte(v.Annotations[TemplateAnnotation]))
	return base64.RawStdEncoding.EncodeToString(sum[:])
}

// Description returns what a node stores beside the data of a volume, so that they can be identified and
// brought back when the volume is gone.
func Description(v *corev1.PersistentVolume) *corev1.PersistentVolume {
	d := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{UID: v.UID}, Spec: v.Spec}
	d.Spec.AccessModes = distinctModes(v.Spec.AccessModes)
	for _, key := range []string{TemplateAnnotation, TransferAnnotation, StampAnnotation, Replaced, WasReplicated} {
		if value, has := v.Annotations[key]; has {
			metav1.SetMetaDataAnnotation(&d.ObjectMeta, key, value)
		}
	}
	if Replicated(v) {
		metav1.SetMetaDataAnnotation(&d.ObjectMeta, WasReplicated, "true")
	}
	if isDisposable(v) {
		metav1.SetMetaDataAnnotation(&d.ObjectMeta, Disposable, "true")
	}
	return d
}

// Owns reports whether v may use the data that a node stores under its name, with a description. The author
// of a claim can choose the name of the volume that an import or a restore creates. So the data of another
// namespace pass only to a volume that an administrator has written or adopted.
func Owns(v, description *corev1.PersistentVolume) bool {
	was := description.Spec.ClaimRef
	is := v.Spec.ClaimRef
	kind := TransferOf(v).Kind
	byHand := kind == "" && !metav1.HasAnnotation(v.ObjectMeta, ProvisionedBy) // a transfer's annotation can be removed
	switch {
	case byHand, kind == Undelete, description.UID == v.UID:
		return true
	default:
		return was == nil || is == nil || was.Namespace == is.Namespace
	}
}

// Chosen reports whether an administrator has chosen the data of a volume, by its last transfer.
func Chosen(v *corev1.PersistentVolume) bool {
	t := TransferOf(v)
	return slices.Contains([]TransferKind{Import, Restore, Revert, Undelete}, t.Kind) && t.State != Failed
}

// Admitted reports whether an administrator has brought data into a volume, by its last transfer. A revert counts only as a part of a
// restore. The rollback of an update does not count, whoever has asked for it, because an editor can cause a rollback too.
func Admitted(v *corev1.PersistentVolume) bool {
	t := TransferOf(v)
	isRollback := t.Kind == Revert && t.PartOf == ""
	return Chosen(v) && !isRollback
}
