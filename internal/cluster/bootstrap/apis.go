package bootstrap

import (
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/api/kinds/apiregistration"
	"github.com/wherry-project/wherry/internal/api/kinds/scheduling"
	"github.com/wherry-project/wherry/internal/apiserver/alloc"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Fixtures returns the objects that every cluster has, except for the roles: namespaces, the
// Services of the API and of DNS, priority classes, an APIService for each served group and
// version except metrics, the range of Service addresses, and the StorageClasses of volumes on the nodes' disks.
func Fixtures(cfg Config) []api.Object {
	var all []api.Object
	for _, name := range namespaces {
		all = append(all, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}})
	}
	all = append(all, apiService(cfg), dnsService(cfg))
	for _, c := range scheduling.BuiltIn() {
		all = append(all, c)
	}
	seen := map[string]bool{}
	for _, k := range cfg.Kinds.All() {
		// The chart of metrics-server brings the APIService of its group, and helm does not replace objects of others.
		if seen[k.APIVersion()] || k.Group == "metrics.k8s.io" {
			continue
		}
		seen[k.APIVersion()] = true
		all = append(all, apiregistration.Local(k.Group, k.Version, kinds.Priority(k.Group), kinds.VersionPriority(k.Group, k.Version)))
	}
	return append(all, localClass(), replicatedClass(), &networkingv1.ServiceCIDR{
		ObjectMeta: metav1.ObjectMeta{Name: alloc.DefaultServiceCIDR},
		Spec:       networkingv1.ServiceCIDRSpec{CIDRs: cfg.Alloc.ServiceRanges().Strings()},
	})
}

// localClass returns the default StorageClass. Its volumes are on the disk of the node
// where a pod uses them first.
func localClass() *storagev1.StorageClass {
	return &storagev1.StorageClass{
		ObjectMeta: metav1.ObjectMeta{
			Name: claims.LocalClass, Annotations: map[string]string{"storageclass.kubernetes.io/is-default-class": "true"},
		},
		Provisioner: claims.LocalDriver, AllowVolumeExpansion: ptr.To(true),
		ReclaimPolicy:     ptr.To(corev1.PersistentVolumeReclaimDelete),
		VolumeBindingMode: ptr.To(storagev1.VolumeBindingWaitForFirstConsumer),
	}
}

// replicatedClass returns the StorageClass whose volumes have replicas on two nodes.
func replicatedClass() *storagev1.StorageClass {
	class := localClass()
	class.ObjectMeta = metav1.ObjectMeta{Name: claims.ReplicatedClass}
	class.Parameters = map[string]string{claims.ReplicasParameter: "2"}
	return class
}
