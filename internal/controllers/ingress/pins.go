package ingress

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

// pinsAnnotation, followed by the name of a Service, has that Service's pins in JSON. It is on the namespace, which is never removed.
const pinsAnnotation = "wherry.dev/service-"

// pins are the fields of a Service that an administrator sets, and that must outlast the Service.
type pins struct {
	IP           string   `json:"loadBalancerIP,omitempty"`
	SourceRanges []string `json:"loadBalancerSourceRanges,omitempty"`
}

// savePins copies the pins of the existing Services to the namespace.
func (c *controller) savePins(ctx context.Context, s *store.Snapshot) error {
	have, ok := s.Lookup(namespaceKey).(*corev1.Namespace)
	if !ok || have.DeletionTimestamp != nil {
		return nil
	}
	next := have.DeepCopy()
	for _, key := range []api.Key{serviceKey, dnsServiceKey} {
		svc, ok := s.Lookup(key).(*corev1.Service)
		if !ok {
			continue
		}
		switch text, err := json.Marshal(pins{svc.Spec.LoadBalancerIP, svc.Spec.LoadBalancerSourceRanges}); {
		case err != nil:
			return err
		case string(text) == "{}":
			delete(next.Annotations, pinsAnnotation+key.Name)
		default:
			metav1.SetMetaDataAnnotation(&next.ObjectMeta, pinsAnnotation+key.Name, string(text))
		}
	}
	if maps.Equal(have.Annotations, next.Annotations) {
		return nil
	}
	_, err := c.write.Update(ctx, next)
	return err
}

// restorePins gives a new Service the pins of its predecessor.
func restorePins(s *store.Snapshot, svc *corev1.Service) error {
	n, ok := s.Lookup(namespaceKey).(*corev1.Namespace)
	key := pinsAnnotation + svc.Name
	if !ok || n.Annotations[key] == "" {
		return nil
	}
	var p pins
	if err := json.Unmarshal([]byte(n.Annotations[key]), &p); err != nil {
		return fmt.Errorf("annotation %s of namespace %s is invalid, remove it: %w", key, routing.Namespace, err)
	}
	svc.Spec.LoadBalancerIP = p.IP
	svc.Spec.LoadBalancerSourceRanges = p.SourceRanges
	return nil
}
