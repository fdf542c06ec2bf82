package shared

import (
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testkit"
)

const accountYAML = `
apiVersion: v1
kind: ServiceAccount
metadata: {name: reader}
---
apiVersion: v1
kind: Pod
metadata: {name: inside, labels: {app: inside}}
spec:
  serviceAccountName: reader
  securityContext: {runAsUser: 1000, runAsGroup: 1000, fsGroup: 2000}
  containers:
  - {name: main, image: "` + harness.HelloImage + `", command: [/hello, sleep]}
---
apiVersion: v1
kind: Pod
metadata: {name: bare}
spec:
  automountServiceAccountToken: false
  containers:
  - {name: main, image: "` + harness.BusyboxImage + `", command: [sleep, "3600"]}
---
apiVersion: v1
kind: Pod
metadata: {name: looks}
spec:
  volumes:
  - name: tokens
    projected:
      defaultMode: 0440
      sources:
      - serviceAccountToken: {path: vault, audience: vault.example.test, expirationSeconds: 600}
  containers:
  - name: main
    image: "` + harness.BusyboxImage + `"
    command: [sleep, "3600"]
    volumeMounts: [{name: tokens, mountPath: /tokens}]
`

// TestInCluster checks that a program in a pod can find the API by its name and is
// authenticated by its token. It must be denied access until a RoleBinding grants it,
// and again after the binding is deleted.
func TestInCluster(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	k := func(args ...string) string { return harness.Wherry(t, append([]string{"-n", ns}, args...)...) }
	harness.Apply(t, ns, accountYAML)
	k("wait", "--for=condition=Ready", "pod", "inside", "bare", "looks", "--timeout=230s")
	api := func(path string) (string, error) {
		return harness.TryWherry(t, "", "-n", ns, "exec", "inside", "--", "/hello", "api", path)
	}
	pods := "/api/v1/namespaces/" + ns + "/pods"
	who := "system:serviceaccount:" + ns + ":reader"
	answers := func(path, want string) {
		t.Helper()
		harness.Eventually(t, func() error {
			out, err := api(path)
			if !strings.Contains(fmt.Sprint(out, err), want) {
				return fmt.Errorf("%s: %w: %s; want %s", path, err, out, want)
			}
			return nil
		})
	}
	refusal := fmt.Sprintf(`pods is forbidden: User \"%s\" cannot list resource \"pods\" in API group \"\" in the namespace \"%s\"`, who,
		ns)
	answers("/version", `"major": "1"`)
	answers(pods, refusal)
	answers("/openid/v1/jwks", `"alg":"ES256"`)
	answers("/.well-known/openid-configuration", `"issuer":"https://kubernetes.default.svc.cluster.local"`)
	k("create", "rolebinding", "read", "--clusterrole=view", "--serviceaccount="+ns+":reader")
	answers(pods, `"name":"inside"`)
	answers("/api/v1/namespaces/default/pods", `is forbidden`)
	answers("/api/v1/namespaces/"+ns+"/secrets", `is forbidden`)
	// Each member applies a binding after a short delay.
	harness.Says(t, "yes", "-n", ns, "auth", "can-i", "list", "pods", "--as="+who)
	k("delete", "rolebinding", "read")
	answers(pods, refusal)

	// Check the mounted files and their modes, and that a token is accepted only for
	// its audience.
	looks := func(pod, script string) string {
		return k("exec", pod, "--", "sh", "-c", script)
	}
	const dir = "/var/run/secrets/kubernetes.io/serviceaccount"
	if got := looks("looks", "cat "+dir+"/namespace; head -n1 "+dir+"/ca.crt; ls "+dir+" | wc -l"); got != ns+
		"-----BEGIN CERTIFICATE-----\n3\n" && got != ns+"-----BEGIN CERTIFICATE-----\n3" {
		t.Errorf("mounted: %q", got)
	}
	if got := looks("looks", "stat -Lc %a /tokens/vault"); strings.TrimSpace(got) != "440" {
		t.Errorf("mode of the projected token: %s", got)
	}
	if got := strings.TrimSpace(looks("bare", "ls "+dir+" 2>&1 || true")); !strings.Contains(got, "No such file") {
		t.Errorf("a pod without token has %s", got)
	}
	vault := strings.TrimSpace(looks("looks", "cat /tokens/vault"))
	if out, err := harness.TryWherry(t, "", "--token="+vault, "auth", "whoami"); err == nil ||
		!strings.Contains(out+err.Error(), "Unauthorized") {
		t.Errorf("a token for another audience: %v %s", err, out)
	}
	own := strings.TrimSpace(looks("looks", "cat "+dir+"/token"))
	if out := harness.Wherry(t, "--token="+own, "auth", "whoami"); !strings.Contains(out, "system:serviceaccount:"+ns+":default") ||
		!strings.Contains(out, "pod-name") {
		t.Errorf("whoami with the pod's token: %s", out)
	}
	// The token becomes invalid when its pod is deleted.
	k("delete", "pod", "looks", "--grace-period=0", "--force")
	harness.EventuallyWithin(t, 2*harness.Patience, func() error {
		if out, err := harness.TryWherry(t, "", "--token="+own, "auth", "whoami"); err == nil ||
			!strings.Contains(err.Error(), "Unauthorized") {
			return fmt.Errorf("whoami with the token of a deleted pod: %s, %w; want Unauthorized", out, err)
		}
		return nil
	})
}

const rolesYAML = `
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: maps}
rules:
- {apiGroups: [""], resources: [configmaps], verbs: [get, list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: maps}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: maps}
subjects:
- {apiGroup: rbac.authorization.k8s.io, kind: User, name: mara}
- {apiGroup: rbac.authorization.k8s.io, kind: Group, name: cartographers}
`

// TestAuthCommands tests kubectl's auth commands, tokens and impersonation.
func TestAuthCommands(t *testing.T) {
	ns := harness.Namespace(t)
	ok := func(want string, args ...string) {
		t.Helper()
		out, err := harness.TryWherry(t, "", append([]string{"-n", ns}, args...)...)
		if err != nil || !strings.Contains(out, want) {
			t.Errorf("%v: %v\n%s\nwant %q", args, err, out, want)
		}
	}
	no := func(want string, args ...string) {
		t.Helper()
		out, err := harness.TryWherry(t, "", append([]string{"-n", ns}, args...)...)
		if err == nil || !strings.Contains(out+err.Error(), want) {
			t.Errorf("%v: %v\n%s\nwant %q", args, err, out, want)
		}
	}
	// never waits for a negative answer: the member may not have applied the user's
	// permissions yet.
	never := func(want string, args ...string) {
		t.Helper()
		harness.Eventually(t, func() error {
			out, err := harness.TryWherry(t, "", append([]string{"-n", ns}, args...)...)
			if err == nil {
				t.Fatalf("%v was allowed: %s", args, out)
			}
			if !strings.Contains(out+err.Error(), want) {
				return fmt.Errorf("%v: %w\n%s\nwant %q", args, err, out, want)
			}
			return nil
		})
	}
	ok("kubernetes-admin", "auth", "whoami")
	ok("[cartographers system:authenticated]", "auth", "whoami", "--as=ina", "--as-group=cartographers")
	// `auth reconcile` needs the namespace in the manifest
	placed := strings.ReplaceAll(rolesYAML, "{name: maps}", "{name: maps, namespace: "+ns+"}")
	out, err := harness.TryWherry(t, placed, "-n", ns, "auth", "reconcile", "-f", "-")
	if err != nil || !strings.Contains(out, "role.rbac.authorization.k8s.io/maps reconciled") ||
		!strings.Contains(out, "rolebinding.rbac.authorization.k8s.io/maps reconciled") {
		t.Errorf("auth reconcile: %v\n%s", err, out)
	}
	if out, err := harness.TryWherry(t, rolesYAML, "-n", ns, "apply", "-f", "-"); err != nil {
		t.Errorf("apply: %v\n%s", err, out)
	}
	// Each member applies a binding after a short delay.
	soon := func(want string, args ...string) {
		t.Helper()
		harness.Says(t, want, append([]string{"-n", ns}, args...)...)
	}
	soon("yes", "auth", "can-i", "list", "configmaps", "--as=mara")
	soon("yes", "auth", "can-i", "get", "configmaps/x", "--as=ina", "--as-group=cartographers")
	no("no", "auth", "can-i", "delete", "configmaps", "--as=mara")
	no("no", "auth", "can-i", "list", "configmaps", "--as=mara", "-n", "default")
	no("no", "auth", "can-i", "get", "/metrics", "--as=mara")
	ok("yes", "auth", "can-i", "get", "/version", "--as=mara")
	soon("configmaps", "auth", "can-i", "--list", "--as=mara")
	soon("kube-root-ca.crt", "get", "configmaps", "--as=mara")
	no(`Error from server (Forbidden): pods is forbidden: User "mara" cannot list resource "pods" in API group "" in the namespace "`+ns+
		`"`,
		"get", "pods", "--as=mara")
	no(`users "x" is forbidden: User "system:serviceaccount:`+ns+
		`:default" cannot impersonate resource "users" in API group "" at the cluster scope`,
		"get", "pods", "--as=x", "--token="+strings.TrimSpace(harness.Wherry(t, "-n", ns, "create", "token", "default")))
	ok("created", "create", "rolebinding", "admins", "--clusterrole=admin", "--user=ada")
	soon("yes", "auth", "can-i", "create", "roles", "--as=ada")
	testkit.Retry(t, harness.Patience, harness.Mentions("forbidden"), func() error { // another member may lag behind
		_, err := harness.TryWherry(t, "", "-n", ns, "create", "role", "more", "--verb=get", "--resource=secrets", "--as=ada")
		return err
	})
	never(`attempting to grant RBAC permissions not currently held`, "create", "role", "most", "--verb=get", "--resource=nodes", "--as=ada")
	never(`attempting to grant RBAC permissions not currently held`, "create", "rolebinding", "most", "--clusterrole=cluster-admin",
		"--user=ada", "--as=ada")
	ok("created", "create", "clusterrolebinding", ns, "--clusterrole=view", "--group="+ns)
	t.Cleanup(func() { harness.CleanUp(t, "", "delete", "clusterrolebinding", ns) })
	soon("configmaps", "auth", "can-i", "--list", "--as=ina", "--as-group="+ns)
	no("may not specify a duration less than 10 minutes", "create", "token", "default", "--duration=1m")
	no(`serviceaccounts "nobody" not found`, "create", "token", "nobody")
	ok("ey", "create", "token", "default", "--audience=vault", "--duration=10m")
}
