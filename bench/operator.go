package main

import (
	"context"
	"fmt"
	"net"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/wherry-project/wherry/internal/base/wake"
)

const (
	// operators is the number of operators in the lived-in scene.
	operators = 12
	// renewEvery is the default of client-go's leader election.
	renewEvery = 2 * time.Second
)

func operatorName(i int) string  { return fmt.Sprint("operator", i) }
func operatorGroup(i int) string { return operatorName(i) + ".example.com" }

// installOperator creates the ServiceAccount of an operator, its permissions and its Lease.
func (s *system) installOperator(ctx context.Context, i int) {
	const rbac = "rbac.authorization.k8s.io"
	name := operatorName(i)
	meta := object{"name": name}
	s.post(ctx, "/api/v1/namespaces/default/serviceaccounts", object{"apiVersion": "v1", "kind": "ServiceAccount", "metadata": meta})
	s.post(ctx, "/apis/"+rbac+"/v1/clusterroles", object{
		"apiVersion": rbac + "/v1", "kind": "ClusterRole", "metadata": meta,
		"rules": []object{
			{"apiGroups": []string{"", "apps"}, "resources": []string{"*"}, "verbs": []string{"list", "watch"}},
			{"apiGroups": []string{operatorGroup(i), "coordination.k8s.io"}, "resources": []string{"*"}, "verbs": []string{"*"}},
		},
	})
	s.post(ctx, "/apis/"+rbac+"/v1/clusterrolebindings", object{
		"apiVersion": rbac + "/v1", "kind": "ClusterRoleBinding", "metadata": meta,
		"roleRef":  object{"apiGroup": rbac, "kind": "ClusterRole", "name": name},
		"subjects": []object{{"kind": "ServiceAccount", "namespace": "default", "name": name}},
	})
	s.post(ctx, "/apis/coordination.k8s.io/v1/namespaces/default/leases", object{
		"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": meta,
		"spec": object{"holderIdentity": name, "leaseDurationSeconds": 15},
	})
}

// runOperators does what idle operators do, until the boot ends. It returns when all operators have listed their objects.
// The operators run in this process, so their own memory and processor time are not measured.
func (s *system) runOperators(ctx context.Context, kinds int) {
	ctx = klog.NewContext(s.untilPowerOff(ctx), klog.Logger{}) // the reflectors would log each power cut
	parallel(operators, operators, func(_, i int) {
		kube, custom, err := s.operatorClients(ctx, operatorName(i))
		s.check(err)
		if err != nil {
			return
		}
		s.background.Go(func() { s.renewLease(ctx, kube, i) })
		builtIn := func(client rest.Interface, resource string, example runtime.Object) {
			s.reflect(ctx, cache.NewListWatchFromClient(client, resource, "", fields.Everything()), example)
		}
		core := kube.CoreV1().RESTClient()
		builtIn(core, "configmaps", &corev1.ConfigMap{})
		builtIn(core, "services", &corev1.Service{})
		if i%2 == 0 {
			builtIn(core, "pods", &corev1.Pod{})
			builtIn(kube.AppsV1().RESTClient(), "deployments", &appsv1.Deployment{})
		}
		if i%3 == 0 {
			builtIn(core, "secrets", &corev1.Secret{})
		}
		for k := range customKind(kinds) {
			if k.operator() != i {
				continue
			}
			objects := custom.Resource(k.resource())
			list := func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) { return objects.List(ctx, o) }
			s.reflect(ctx, &cache.ListWatch{ListWithContextFunc: list, WatchFuncWithContext: objects.Watch}, &unstructured.Unstructured{})
		}
	})
}

// operatorClients returns the clients of a ServiceAccount, which share one connection.
func (s *system) operatorClients(ctx context.Context, account string) (*kubernetes.Clientset, *dynamic.DynamicClient, error) {
	if err := ctx.Err(); err != nil { // s.config may be missing after a failure
		return nil, nil, err
	}
	config := rest.CopyConfig(s.config)
	config.Host = "https://" + s.address + ":6443"
	config.ContentType = protobufMedia
	config.QPS = -1
	config.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		return s.bed.Dial(ctx, s.host, network, address)
	}
	admin, err := kubernetes.NewForConfig(config)
	if err != nil {
		return nil, nil, err
	}
	request := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{ExpirationSeconds: new(int64(24 * 60 * 60))}}
	token, err := admin.CoreV1().ServiceAccounts("default").CreateToken(ctx, account, request, metav1.CreateOptions{})
	if err != nil {
		return nil, nil, fmt.Errorf("create a token for %s: %w", account, err)
	}
	config = rest.AnonymousClientConfig(config)
	config.BearerToken = token.Status.Token
	connection, err := rest.HTTPClientFor(config)
	if err != nil {
		return nil, nil, err
	}
	kube, err := kubernetes.NewForConfigAndClient(config, connection)
	if err != nil {
		return nil, nil, err
	}
	custom, err := dynamic.NewForConfigAndClient(config, connection)
	return kube, custom, err
}

// reflect lists and watches like an informer until the boot ends. It returns after the first list.
func (s *system) reflect(ctx context.Context, source cache.ListerWatcher, example runtime.Object) {
	r := cache.NewReflector(source, example, cache.NewStore(cache.MetaNamespaceKeyFunc), 0)
	s.background.Go(func() { r.RunWithContext(ctx) })
	s.retry(ctx, func() error {
		if r.LastSyncResourceVersion() == "" {
			return fmt.Errorf("an operator has not listed its objects of type %T", example)
		}
		return nil
	})
}

// renewLease renews the Lease of an operator until the boot ends. Each renewal must succeed.
func (s *system) renewLease(ctx context.Context, kube *kubernetes.Clientset, i int) {
	leases := kube.CoordinationV1().Leases("default")
	lease, err := leases.Get(ctx, operatorName(i), metav1.GetOptions{})
	wait := renewEvery * time.Duration(i) / operators // the operators are out of step
	for ; err == nil && wake.Sleep(ctx, wait); wait = renewEvery {
		lease.Spec.RenewTime = new(metav1.NowMicro())
		lease, err = leases.Update(ctx, lease, metav1.UpdateOptions{})
	}
	if ctx.Err() == nil {
		s.fail(fmt.Errorf("renew the Lease of %s: %w", operatorName(i), err))
	}
}
