package bootstrap_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/bootstrap"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

func TestFirstObjects(t *testing.T) {
	table := kinds.Table()
	s := store.NewLocal(api.NewCodec(table, 0))
	key := api.Key{Resource: "x.internal.wherry", Name: "x"}
	also := store.Change{Op: store.Put, Key: key, Record: &api.Record{Key: key, Bytes: []byte("x")}}
	if err := bootstrap.Write(t.Context(), s, testcluster.Bootstrap(table), also); err != nil {
		t.Fatal(err)
	}
	snap, err := s.Snapshot(t.Context(), store.At{})
	if err != nil {
		t.Fatal(err)
	}
	if snap.Revision() != 1 {
		t.Errorf("revision %d: not one command", snap.Revision())
	}
	if _, ok := snap.Get(key); !ok {
		t.Error("the additional record is missing")
	}
	all, err := store.List[*corev1.Namespace](snap, "namespaces", "")
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, n := range all {
		names = append(names, n.Name)
		if n.Status.Phase != corev1.NamespaceActive || n.Labels["kubernetes.io/metadata.name"] != n.Name || n.UID == "" ||
			n.CreationTimestamp.IsZero() || !slices.Contains(n.Spec.Finalizers, corev1.FinalizerKubernetes) {
			t.Errorf("namespace is not as the API makes it: %+v", n)
		}
	}
	if want := []string{"default", "kube-node-lease", "kube-public", "kube-system"}; !slices.Equal(names, want) {
		t.Errorf("namespaces %v, want %v", names, want)
	}
	for _, tt := range []struct {
		namespace, name, address string
		ports                    int
	}{{"default", "kubernetes", "10.96.0.1", 1}, {"kube-system", "kube-dns", "10.96.0.10", 2}} {
		svc, err := store.Get[*corev1.Service](snap, api.Key{Resource: "services", Namespace: tt.namespace, Name: tt.name})
		if err != nil {
			t.Fatal(err)
		}
		if svc.Spec.ClusterIP != tt.address || !slices.Equal(svc.Spec.ClusterIPs, []string{tt.address}) ||
			len(svc.Spec.Ports) != tt.ports ||
			svc.Spec.SessionAffinity != corev1.ServiceAffinityNone {
			t.Errorf("%s: spec %+v, want the address %s and %d ports",
				tt.name, svc.Spec, tt.address, tt.ports)
		}
		if _, ok := snap.Get(api.Key{Resource: "addresses.internal.wherry", Name: tt.address}); !ok {
			t.Errorf("the address %s is not allocated", tt.address)
		}
	}
}

func TestWhereAClusterIs(t *testing.T) {
	table := kinds.Table()
	s := store.NewLocal(api.NewCodec(table, 0))
	for i, want := range []error{nil, apierr.ErrConflict, apierr.ErrConflict} {
		if err := bootstrap.Write(t.Context(), s, testcluster.Bootstrap(table)); !errors.Is(err, want) {
			t.Errorf("Write number %d: %v, want %v", i+1, err, want)
		}
	}
	if r := s.Mem().Revision(); r != 1 {
		t.Errorf("revision %d: something was changed", r)
	}
}

func TestKubeconfig(t *testing.T) {
	ca, err := pki.NewAuthority("test", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	b, err := bootstrap.Kubeconfig([]bootstrap.Server{{Name: "wherry", URL: "https://cluster.example:6443"},
		{Name: "c1", URL: "https://10.0.0.1:6443"}}, "kubernetes-admin", pki.EncodeCertificate(ca.Certificate().Raw), []byte("cert"),
		[]byte("key"))
	if err != nil {
		t.Fatal(err)
	}
	c, err := clientcmd.RESTConfigFromKubeConfig(b)
	if err != nil {
		t.Fatalf("%v\n%s", err, b)
	}
	if c.Host != "https://cluster.example:6443" || string(c.CertData) != "cert" || string(c.KeyData) != "key" || len(c.CAData) == 0 {
		t.Errorf("read back as %+v", c)
	}
}
