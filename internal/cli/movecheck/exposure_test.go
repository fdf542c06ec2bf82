package movecheck

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestEveryUnprotectedRouteIsListed(t *testing.T) {
	redirect := strings.Replace(httpRoute("filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]"),
		"backendRefs: [{name: app, port: 80}], ", "", 1)
	for _, tt := range []struct {
		name, manifests string
		want            []string
	}{
		{"two Ingresses share a line", ingress("a", "nginx", "/a", "") + ingress("b", "other", "/b", ""),
			[]string{"Ingress default/a (a.test), Ingress default/b (a.test)"}},
		{"a deny list admits the rest", ingress("a", "nginx", "/", withDeny), []string{"Ingress default/a (a.test)"}},
		{"an allow list", ingress("a", "nginx", "/", withList), nil},
		{"an HTTPRoute", annotate(httpRoute(""), "APP", ""), []string{"HTTPRoute default/app (a.test)"}},
		{"its Gateway authenticates", annotate(httpRoute(""), "GATEWAY", withLogin), nil},
		{"a redirect leads to no application", annotate(redirect, "APP", ""), nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var got []string
			for _, line := range lines(t, Public, tt.manifests) {
				subjects, _, _ := strings.Cut(line, ": ")
				got = append(got, subjects)
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("the public routes differ (-want +got):\n%s", diff)
			}
		})
	}
}
