package movecheck

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// checkSettings reports what works only with a setting, another class, or further definitions.
func checkSettings(c *cluster, routes []*route, r *report) {
	for _, rt := range routes {
		checkRouteSettings(c, rt, r)
	}
	for _, o := range c.objects {
		switch typed := o.typed.(type) {
		case *corev1.Service:
			checkService(c, o, typed, r)
		case *corev1.PersistentVolumeClaim:
			checkClaim(c, o, typed, r)
		case *appsv1.StatefulSet:
			for i := range typed.Spec.VolumeClaimTemplates {
				checkClaim(c, o, &typed.Spec.VolumeClaimTemplates[i], r)
			}
		case *storagev1.StorageClass:
			checkStorageClass(o, typed, r)
		}
		if secret := text(o.spec(), "defaultCertificate.secretName"); secret != "" && c.settings.Ingress.DefaultCertificate == "" {
			r.add(NeedsSetting, o, "has a default certificate; set ingress-default-certificate: %s/%s", o.Namespace, secret)
		}
	}
	for _, o := range slices.Concat(c.byResource[gateways.Gateways], c.byResource[ingressClasses]) {
		checkAddresses(c, o, r)
	}
	count := len(c.byResource[gateways.Gateways])
	if count > 0 && c.get("customresourcedefinitions.apiextensions.k8s.io", "", gateways.Gateways) == nil {
		r.add(NeedsSetting, "the Gateway API", "a new cluster lacks its definitions; run `wherry ingress install-gateway-api`")
	}
	if len(c.byResource[ingressResource]) > 0 && c.settings.Ingress.Gateway == "" {
		count++
	}
	if count > 1 && len(c.settings.LoadBalancerAddresses) == 0 {
		r.add(NeedsSetting, "the Gateway API", "each Gateway needs an address, and so do the Ingresses; set load-balancer-addresses")
	}
}

func checkRouteSettings(c *cluster, rt *route, r *report) {
	switch {
	case rt.hasMoved(), rt.isForeign(), rt.className == "":
	case rt.gateway != nil:
		r.add(NeedsSetting, rt.gateway, "has another controller's class; when nothing is listed as open, set gatewayClassName: %s, and "+
			"leave out the former GatewayClass and any parametersRef", routing.GatewayClass)
	default:
		r.add(NeedsSetting, "IngressClass "+rt.className, "is another controller's; when nothing is listed as open, give it the "+
			"controller %s, and no parameters", ingresses.Controller)
	}
	for _, o := range c.parameters(rt, r) {
		if rt.gateway != nil && len(fixedAddresses(rt.gateway)) == 0 && mentions(encode(o.Content), "loadbalancerip ipam") {
			r.add(NeedsSetting, rt.gateway, "has its address from %s; copy the address into spec.addresses", o)
		}
	}
	for _, svc := range rt.backends {
		if text(svc.spec(), "type") == string(corev1.ServiceTypeExternalName) && !c.settings.Ingress.ExternalNames {
			r.add(NeedsSetting, rt.object, `leads to a Service of the type ExternalName; set ingress-external-names: "true"`)
		}
	}
	if has(rt.spec(), "rules.retry", "rules.sessionPersistence", "rules.filters.externalAuth") {
		r.add(NeedsSetting, rt.object, "has experimental fields; install the Gateway API's experimental definitions")
	}
}

// checkAddresses checks what a Service, a Gateway or an IngressClass asks of the load balancer.
func checkAddresses(c *cluster, o *object, r *report) {
	if strings.EqualFold(gatewayAnnotation(o, ciliumRangesPolicy), "deny") {
		r.add(Open, o, "its source ranges would be admitted instead of refused; first list the networks to admit, and remove %s",
			ciliumRangesPolicy)
	}
	for _, address := range fixedAddresses(o) {
		if a, err := netip.ParseAddr(address); err == nil && !a.IsUnspecified() && !c.settings.LoadBalancerAddresses.Contains(a) {
			r.add(NeedsSetting, o.String()+" ("+address+")", "has a fixed address; add it to the setting load-balancer-addresses. It must "+
				"be in the nodes' own network, because there is no BGP")
		}
	}
}

func checkService(c *cluster, o *object, svc *corev1.Service, r *report) {
	for _, address := range svc.Spec.ExternalIPs {
		if a, err := netip.ParseAddr(address); err == nil && c.settings.RefusesExternalIP(a) != "" {
			r.add(NeedsSetting, o, "spec.externalIPs: %s %s", a, c.settings.RefusesExternalIP(a))
		}
	}
	if svc.Spec.Type != corev1.ServiceTypeLoadBalancer {
		return
	}
	checkAddresses(c, o, r)
	if class := text(o.spec(), "loadBalancerClass"); class != "" && !staysInstalled(class) {
		r.add(NeedsSetting, o, "gets no address from the built-in load balancer; remove spec.loadBalancerClass")
	}
}

// localPathProvisioner is the provisioner of k3s' class.
const localPathProvisioner = "rancher.io/local-path"

func checkStorageClass(o *object, class *storagev1.StorageClass, r *report) {
	switch class.Provisioner {
	case localPathProvisioner:
		r.add(BuiltIn, o, "local volumes are built in; leave it out, or give it the provisioner %s", claims.LocalDriver)
	case "driver.longhorn.io":
		r.add(NeedsSetting, o, "Longhorn has not been tried; use the class %s, or set its chart's csi.kubeletRootDir: /var/lib/kubelet",
			claims.ReplicatedClass)
	}
}

func checkClaim(c *cluster, o *object, claim *corev1.PersistentVolumeClaim, r *report) {
	name := *cmp.Or(claim.Spec.StorageClassName, new(claims.LocalClass))
	isOfClass := func(v *object) bool { return text(v.spec(), "storageClassName") == name }
	class := c.get("storageclasses.storage.k8s.io", "", name)
	switch {
	case name == "", isTemplate(claim):
	case class != nil && text(class.Content, "provisioner") != localPathProvisioner:
	case class == nil && slices.ContainsFunc(c.byResource["persistentvolumes"], isOfClass):
	case class != nil, name == claims.LocalClass, name == claims.LocalPathClass, name == claims.ReplicatedClass:
		local := &storagev1.StorageClass{
			ObjectMeta:        metav1.ObjectMeta{Name: name},
			VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer),
		}
		if refusal := claims.LocalRefusal(local, claim); refusal != "" {
			r.add(CannotRun, o, "%s", refusal)
		}
	default:
		r.add(NeedsSetting, o, "the StorageClass %s is not in the input; install it with its driver, or use the class %s or %s", name,
			claims.LocalClass, claims.ReplicatedClass)
	}
}
