package gateways

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routing"
)

// ReservationsKey is the key of the ConfigMap in which the load balancer records the addresses of Gateways.
var ReservationsKey = api.Key{Resource: "configmaps", Namespace: metav1.NamespaceSystem, Name: "wherry-gateway-addresses"}

// Of returns the NAMESPACE/NAME of the Gateway whose traffic a Service receives, or "". The annotation counts only in
// routing.Namespace, because tenants can set it elsewhere.
func Of(svc *corev1.Service) string {
	if svc.Namespace != routing.Namespace || svc.Spec.Type == corev1.ServiceTypeExternalName {
		return ""
	}
	return svc.Annotations[routing.GatewayAnnotation]
}
