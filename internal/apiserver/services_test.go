package apiserver_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/alloc"
)

// TestServiceFamilies creates services in clusters of each kind. Further steps replace or patch the spec.
func TestServiceFamilies(t *testing.T) {
	const (
		v4, v6   = "10.97.0.0/16", "fd00::/112"
		dual     = v4 + "," + v6
		prefer   = "ipFamilyPolicy: PreferDualStack"
		headless = "clusterIP: None, selector: {a: b}"
	)
	c, allocator := local(t), new(alloc.Allocator)
	c.api = apiserver.New(apiserver.Config{Store: c.store, Codec: c.codec, Alloc: allocator})
	for i, tt := range []struct{ ranges, steps, want string }{
		{v4, "", `SingleStack IPv4 10\S+$`},
		{v6, "", `SingleStack IPv6 fd00::\S+$`},
		{v6 + "," + v4, "", `SingleStack IPv6 fd00::\S+$`},
		{v4, prefer, `PreferDualStack IPv4 10\S+$`},
		{dual, prefer, `PreferDualStack IPv4 IPv6 10\S+ fd00::\S+$`},
		{dual, "ipFamilies: [IPv6]", `SingleStack IPv6 fd00::\S+$`},
		{dual, prefer + ", clusterIP: 'fd00::20'", `IPv6 IPv4 fd00::20 10\S+$`},
		{dual, "clusterIP: 'FD00:0::20'", "already allocated"},
		{v6, "clusterIP: None", "RequireDualStack IPv6 IPv4 None$"},
		{v6, headless, "SingleStack IPv6 None$"},
		{dual, headless + ", " + prefer, "IPv4 IPv6 None$"},
		{v4, "ipFamilies: [IPv6]", `ipFamilies\[0\]: Invalid value: "IPv6": not configured on this cluster`},
		{v6, "clusterIP: 10.97.0.9", `clusterIPs\[0\].* IPv4 is not configured on this cluster`},
		{v4, "ipFamilyPolicy: RequireDualStack", "not configured for dual-stack services"},
		{dual, "ipFamilies: [IPv4, IPv6]", "when multiple IP families are specified"},
		{dual, "clusterIP: 10.97.0.9, clusterIPs: [10.97.0.9, 'fd00::9']", "when multiple cluster IPs are specified"},
		{dual, "externalIPs: ['fd00::9']", "may not be in the service range fd00::/112"},
		{dual, `clusterIP: 10.97.0.21; {"ipFamilyPolicy": "RequireDualStack"}`, `IPv4 IPv6 10.97.0.21 fd00::\S+$`},
		{dual, prefer + `, clusterIPs: [10.97.0.22, 'fd00::22']; {"ipFamilyPolicy": "SingleStack"}`, "SingleStack IPv4 10.97.0.22$"},
		{dual, prefer + `, clusterIPs: [10.97.0.23, 'fd00::22']; clusterIP: 10.97.0.23; `, "IPv4 IPv6 10.97.0.23 fd00::22$"},
		{dual, prefer + `, clusterIP: 10.97.0.24; {"clusterIPs": ["10.97.0.24"]}`, "'SingleStack' to release the secondary cluster IP"},
		{dual, prefer + `; {"ipFamilies": ["IPv4"]}`, "'SingleStack' to release the secondary IP family"},
		{dual, `; {"ipFamilies": ["IPv6"]}`, "may not change once set"},
		{dual, headless + `; {"ipFamilies": ["IPv6"]}`, "SingleStack IPv6 None$"},
		{dual, prefer + `; {"type": "ExternalName", "externalName": "a"}; ipFamilies: [IPv6]`, `SingleStack IPv6 fd00::\S+$`},
	} {
		ranges, err := alloc.ParseRanges(tt.ranges)
		if err != nil {
			t.Fatal(err)
		}
		*allocator = *alloc.New(alloc.Config{Services: ranges})
		got := c.writeService(fmt.Sprint("s", i), strings.Split(tt.steps, "; "))
		if !regexp.MustCompile(tt.want).MatchString(got) {
			t.Errorf("%s in %s:\n got %s\nwant %s", tt.steps, tt.ranges, got, tt.want)
		}
	}
}

// writeService returns the policy, families and addresses of a service after all steps, or the first error.
func (c *cluster) writeService(name string, steps []string) string {
	var v api.Value
	var err error
	for i, step := range steps {
		switch text := `{metadata: {namespace: demo, name: ` + name + `}, spec: {ports: [{port: 80}], ` + step + `}}`; {
		case i == 0:
			v, err = c.create("services", "demo", text)
		case strings.HasPrefix(step, "{"):
			v, err = c.api.Patch(c.t.Context(), admin, c.at("services", "demo", name, ""), types.MergePatchType,
				[]byte(`{"spec": `+step+`}`), api.WriteOptions{})
		default:
			v, err = c.update("services", c.read("services", text), "")
		}
		if err != nil {
			return err.Error()
		}
	}
	s := c.object(v).(*corev1.Service).Spec
	return strings.NewReplacer("[", "", "]", "").Replace(fmt.Sprintf("%s %s %s", *s.IPFamilyPolicy, s.IPFamilies, s.ClusterIPs))
}
