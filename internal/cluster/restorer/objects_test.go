package restorer

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

func TestServiceGivesUpWhatIsTaken(t *testing.T) {
	codec := api.NewCodec(kinds.Table(), 1<<20)
	admin := testcluster.New(t, apiserver.Config{Store: store.NewLocal(codec), Codec: codec}).As(testcluster.Admin)
	const balanced = "type: LoadBalancer, externalTrafficPolicy: Local, clusterIP: 10.96.0.99, healthCheckNodePort: 30002, " +
		"ports: [{name: a, port: 1, nodePort: %d}, {name: b, port: 2, nodePort: 30001}]"
	for _, tt := range []struct {
		name, spec string
		reassigned []string
		err        error
	}{
		{"first", fmt.Sprintf(balanced, 30000), nil, nil},
		{"second", fmt.Sprintf(balanced, 30003), []string{"spec.clusterIP", "spec.healthCheckNodePort", "spec.ports[1].nodePort"}, nil},
		{"stays-headless", "type: NodePort, clusterIP: None, ports: [{port: 1}]", nil, apierr.ErrInvalid},
		{"another-refusal", "ports: [{port: -1}]", nil, apierr.ErrInvalid},
	} {
		service := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: tt.name}}
		if err := yaml.UnmarshalStrict([]byte("{"+tt.spec+"}"), &service.Spec); err != nil {
			t.Fatal(err)
		}
		got, err := savedobjects.Create(t.Context(), admin, service)
		slices.Sort(got)
		if !errors.Is(err, tt.err) || !slices.Equal(got, tt.reassigned) {
			t.Errorf("%s: got %q, %v; want %q, %v", tt.name, got, err, tt.reassigned, tt.err)
		}
	}
}
