package ingresses

import "testing"

func TestUnsupportedAnnotationsNameTheirReplacement(t *testing.T) {
	const allowList, certificates = "use " + nginx + "whitelist-source-range", `use wherry.dev/certificates: "true"`
	for _, tt := range []struct{ key, value, target, remedy string }{
		{"nginx.ingress.kubernets.io/whitelist-source-range", "::1", "503", allowList},
		{"nginx.ingress.kubernetes.io.whitelist-source-range", "::1", "503", allowList},
		{"nginx.ingress.kubernetes.ioWhitelist-source-range", "::1", "503", allowList},
		{"whitelist-source-range", "", "503", allowList},
		{"nginx.ingres.kubernetes.io/auth-url", "http://x", "503", "use " + nginx + "auth-url"},
		{"nginx.ingres.kubernetes.io/force-ssl-redirect", "true", "a/web,https", ""},
		{"nginx.ingres.kubernetes.io/rewrite-target", "/", "a/web", "use " + nginx + "rewrite-target"},
		{"example.com/oauth-url", "http://x", "a/web", ""},
		{"example.com/canary", "true", "a/web", ""},
		{"wherry.dev/certificate", "true", "a/web", certificates},
		{traefik + "router.tls.certresolver", "le", "a/web", certificates},
		{nginx + "ssl-passthrough", "true", "503", "use " + nginx + "backend-protocol: HTTPS"},
		{nginx + "ssl-passthrough", "false", "a/web", "ignored; remove it"},
		{traefik + "router.middlewares", "a-redirect@kubernetescrd", "503", "use " + nginx + `force-ssl-redirect: "true"`},
	} {
		t.Run(tt.key, func(t *testing.T) {
			c := newCluster(t)
			c.ingress("a/x", "x/ web").Annotations[tt.key] = tt.value
			c.expect("x[a] />"+tt.target, []string{"a/x: " + tt.remedy}[:min(len(tt.remedy), 1)]...)
		})
	}
}
