package netview

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api/projects"
)

func TestComposeNamesStayInTheirNetworks(t *testing.T) {
	const front, back, proxy = projects.NetworkLabelPrefix + "f", projects.NetworkLabelPrefix + "b", projects.SharedLabelPrefix + "p"
	v := New("n1")
	for _, name := range []string{"shop", "blog"} {
		v.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{projects.ProjectLabel: name}}})
	}
	v.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "apps", Annotations: map[string]string{projects.ProjectLabel: "a"}}})
	tests := []struct {
		namespace, name string
		networks        []string
		resolves        string
	}{
		{"shop", "web", []string{front, proxy}, "app web wiki"},
		{"shop", "app", []string{front, back}, "app db web"},
		{"shop", "db", []string{back}, "app db"},
		{"blog", "wiki", []string{back, proxy}, "web wiki"},
		{"apps", "guest", []string{back, proxy}, "guest"},
		{"tenant", "intruder", []string{back, proxy}, ""},
	}
	var containers []Container
	for i, tt := range tests {
		meta := metav1.ObjectMeta{Namespace: tt.namespace, Name: tt.name, UID: types.UID(tt.name)}
		meta.Labels = map[string]string{projects.ServiceLabel: tt.name}
		var memberships []string
		for _, label := range tt.networks {
			meta.Labels[label] = "true"
			memberships = append(memberships, fmt.Sprintf(`{"label": %q, "names": [%q]}`, label, tt.name))
		}
		meta.Annotations = map[string]string{projects.NamesAnnotation: "[" + strings.Join(memberships, ",") + "]"}
		v.Put(&corev1.Service{ObjectMeta: meta})
		own := []netip.Addr{netip.AddrFrom4([4]byte{10, 244, 0, byte(i + 1)}), netip.AddrFrom16([16]byte{0xfd, byte(i)})}
		containers = append(containers, Container{Pod: &corev1.Pod{ObjectMeta: meta}, Addresses: own, Name: tt.name, Hostname: tt.name})
	}
	networks := v.ComposeNetworks(containers)
	for _, tt := range tests {
		var names []string
		for _, n := range networks[tt.name] {
			names = slices.AppendSeq(names, maps.Keys(n.Addresses))
			for name, all := range n.Addresses {
				if len(all) != 1 || !all[0].Is4() {
					t.Errorf("%s resolves %s to %v, want only the IPv4 address", tt.name, name, all)
				}
			}
		}
		slices.Sort(names)
		if got := strings.Join(slices.Compact(names), " "); got != tt.resolves {
			t.Errorf("%s resolves %q, want %q", tt.name, got, tt.resolves)
		}
	}
}
