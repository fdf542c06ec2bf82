package problems

import (
	"strings"
	"testing"
	"time"

	"sigs.k8s.io/yaml"
)

func TestPolicyBlocksTheIngress(t *testing.T) {
	const (
		cluster = `
home: {kind: Namespace, metadata: {name: wherry-ingress, labels: {role: edge}}}
proxy:
  kind: Pod
  metadata: {name: proxy, namespace: wherry-ingress, labels: {app.kubernetes.io/name: ingressd}}
  spec: {nodeName: n1}
  status: {phase: Running, podIP: 10.244.0.9, conditions: [{type: Ready, status: "True"}]}
pod: {spec: {containers: [{name: main, ports: [{name: http, containerPort: 8080, protocol: TCP}]}]}, status: {podIP: 10.244.0.2}}
service: {spec: {ports: [{port: 80, targetPort: http, protocol: TCP}]}}
`
		in  = "in: {kind: NetworkPolicy, metadata: {name: p}, spec: {policyTypes: [Ingress], "
		out = "out: {kind: NetworkPolicy, metadata: {name: p, namespace: wherry-ingress}, spec: {policyTypes: [Egress], "
	)
	for _, c := range []struct{ name, policies, remedy string }{
		{"no rule", in, `"/spec/ingress","value":[{"from"`},
		{"other pods", in + "podSelector: {matchLabels: {app: db}}", ""},
		{"a second policy", in + "}}\nq: {kind: NetworkPolicy, metadata: {name: q}, spec: {policyTypes: [Ingress], ingress: [{}]", ""},
		{"only its own namespace", in + "ingress: [{from: [{podSelector: {}}]}]", `"/spec/ingress/-"`},
		{"the namespace", in + "ingress: [{from: [{namespaceSelector: {matchLabels: {role: edge}}}]}]", ""},
		{"another namespace", in + "ingress: [{from: [{namespaceSelector: {matchLabels: {role: x}}}]}]", "wherry-ingress"},
		{"another proxy", in + "ingress: [{from: [{namespaceSelector: {}, podSelector: {matchLabels: {app: x}}}]}]", "wherry-ingress"},
		{"the Service's port", in + "ingress: [{ports: [{port: 80}]}]", `"port":8080`},
		{"UDP", in + "ingress: [{ports: [{port: 8080, protocol: UDP}]}]", `"port":8080`},
		{"a named port", in + "ingress: [{ports: [{port: http}]}]", ""},
		{"a range", in + "ingress: [{ports: [{port: 8000, endPort: 8080}]}]", ""},
		{"a block", in + "ingress: [{from: [{ipBlock: {cidr: 10.0.0.0/8}}]}]", ""},
		{"an exception", in + "ingress: [{from: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.244.0.0/16]}}]}]", "wherry-ingress"},
		{"no egress", out, `"/spec/egress","value":[{"to"`},
		{"egress", out + "egress: [{to: [{namespaceSelector: {}}]}]", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			var fault patch
			check(yaml.Unmarshal([]byte(cluster+c.policies+"}}"), &fault))
			got := ""
			for _, p := range broken(t, fault).Problems(Everything, "") {
				got += formatProblem(p)
			}
			if !strings.Contains(got, c.remedy) || (got == "") != (c.remedy == "") {
				t.Errorf("got the problems %q, want the remedy %q", got, c.remedy)
			}
		})
	}
}

// eve runs the authentication server of shop's Ingress, and closes it by a policy that she rewrites every ten seconds.
func TestRenewedPolicySilencesNoProblemOfOthers(t *testing.T) {
	const cluster = `
		home: {kind: Namespace, metadata: {name: wherry-ingress}}, eve: {kind: Namespace, metadata: {name: eve}},
		proxy: {kind: Pod, metadata: {name: proxy, namespace: wherry-ingress, labels: {app.kubernetes.io/name: ingressd}},
			spec: {nodeName: n1}, status: {phase: Running, podIP: 10.244.0.9, conditions: [{type: Ready, status: "True"}]}},
		ingress: {metadata: {annotations: {nginx.ingress.kubernetes.io/auth-url: "http://auth.eve.svc.cluster.local/"}}},
		auth: {kind: Service, metadata: {name: auth, namespace: eve, annotations: {wherry.dev/share-auth-with: shop}},
			spec: {clusterIP: 10.96.0.7, selector: {app: auth}, ports: [{port: 80, protocol: TCP}]}},
		authSlice: {kind: EndpointSlice, metadata: {name: auth, namespace: eve, labels: {kubernetes.io/service-name: auth}},
			addressType: IPv4, ports: [{name: "", port: 80, protocol: TCP}], endpoints: [{addresses: [10.244.0.7]}]},
		authPod: {kind: Pod, metadata: {name: auth, namespace: eve, labels: {app: auth}},
			spec: {nodeName: n1}, status: {phase: Running, podIP: 10.244.0.7, conditions: [{type: Ready, status: "True"}]}}`
	for _, renewed := range []bool{false, true} {
		var r *Report
		for i := range 31 {
			now := noon.Add(time.Duration(i) * patience)
			written := noon
			if renewed {
				written = now.Add(-10 * time.Second)
			}
			snap, observed := brokenCluster(t, patchOf(`{`+cluster+`, closed: {kind: NetworkPolicy, spec: {policyTypes: [Ingress]},
				metadata: {name: p, namespace: eve,
					managedFields: [{manager: m, operation: Update, time: "`+written.Format(time.RFC3339)+`"}]}}}`))
			observed.Previous = r
			r = Find(snap, observed, now)
		}
		if loud(r, "shop") == "" {
			t.Errorf("renewed=%v: shop's Ingress has been blocked for an hour, and there is no problem", renewed)
		}
	}
}
