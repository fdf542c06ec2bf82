package suites

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// TestImageUpdates finds a moved tag and newer versions in docker-registry, and lets workloads update by themselves.
// A bad version destroys its data and never gets ready.
func TestImageUpdates(t *testing.T) {
	b := newRegistryBed(t, "imageupdates", 1)
	defer func() {
		if t.Failed() {
			t.Log(b.Try(testbed.Client, "", "sh", "-c", "wherry status; wherry image outdated; wherry get events"))
		}
	}()
	b.trust()
	b.login("default", "login")
	firstShop := b.release("team/shop:1.0.0-alpine", "good")
	first := b.release("public/blog:latest", "good")
	b.Wherry("apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: shop}\n"+
		"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}", "apply", "-f", "-")
	b.updatable("shop", "team/shop:1.0.0-alpine", "data", "persistentVolumeClaim: {claimName: shop}")
	b.updatable("blog", "public/blog:latest", "true", "emptyDir: {}")
	b.Sh(testbed.Client, "wherry exec deployment/shop -- sh -c 'echo orders >/data/rows; sync'")
	if out := b.Sh(testbed.Client, "wherry image outdated -A -o json"); out != "[]" {
		t.Fatalf("before any release, the outdated images are %s", out)
	}

	b.release("public/blog:latest", "bad")
	b.release("team/shop:1.0.1-alpine", "bad")
	for _, tag := range []string{"1.0.7", "1.0.8-rc1-alpine", "1.1.0-alpine", "2.0.0-alpine", "2021.11.10-alpine"} {
		b.release("team/shop:"+tag, "good")
	}
	b.Prints(`(?s)default/blog +main +\S+:latest +new digest +by hand.*`+
		`default/shop +main +\S+:1.0.0-alpine +patch 1.0.1-alpine, minor 1.1.0-alpine, major 2.0.0-alpine +by hand`,
		"wherry image outdated")
	b.Prints(`(?s)not fully checked: .*without credentials.*No newer images`, fixture.InNamespace("other",
		"wherry create deployment guest --replicas=0 --image="+b.host+"/team/shop:1.0.0-alpine; wherry image outdated 2>&1"))
	b.Wherry("", "delete", "namespace", "other", "--wait=false")
	b.Fails(`auto-update\]: Invalid value: "patch": must be "digest"`, "wherry annotate deployment/shop wherry.dev/auto-update=patch")
	if out := b.Sh(testbed.Client, "wherry status || true"); strings.Contains(out, "Images") {
		t.Errorf("without the setting, the status is\n%s", out)
	}
	b.dailyCheckIsReported()

	b.Wherry("", "annotate", "deployment/blog", "wherry.dev/auto-update=digest")
	b.release("team/shop:1.0.0-alpine", "bad")
	b.Wherry("", "annotate", "deployment/shop", "wherry.dev/auto-update=digest")
	for _, name := range []string{"the new digest of latest", "the new digest of 1.0.0-alpine"} {
		b.Says(testbed.Client, name+" was rolled back, and is not tried again", "wherry", "image", "outdated")
	}
	b.runs("blog", "public/blog:latest@"+first, "good", "cat /quality")
	b.runs("shop", "team/shop:1.0.0-alpine@"+firstShop, "orders", "cat /data/rows")

	// A new leader takes the next good version, and has not tried the bad versions in between.
	b.Check(b.Bed.Kill(t.Context(), "c1", ""))
	b.Start("c1")
	b.AwaitSession("n1")
	fixed := b.release("team/shop:1.0.0-alpine", "fixed")
	b.Wherry("", "image", "outdated")
	b.runs("shop", "team/shop:1.0.0-alpine@"+fixed, "fixed orders", "echo $(cat /quality /data/rows)")
	// A rollback is a revision too. Both were also pinned.
	b.Prints(`^blog=4 shop=5$`, `wherry get deployments -o `+
		`'jsonpath={range .items[*]}{.metadata.name}={.metadata.annotations.deployment\.kubernetes\.io/revision} {end}'`)
	for _, reason := range []string{"ImagePinned", "ImageUpdated"} {
		b.Prints(reason+` +deployment/blog`, "wherry get events")
	}
	t.Log(b.Sh(testbed.Client, "wherry image outdated; wherry status || true"))
}

// release pushes busybox with a file that has the version's quality, and returns the digest.
func (b *registryBed) release(repoTag, quality string) string {
	b.Helper()
	spec, err := testimage.BusyboxSpec()
	b.Check(err)
	spec.Layers = append(slices.Clone(spec.Layers), testimage.Layer{
		{Name: "quality", Body: []byte(quality + "\n")},
		{Name: "tag", Body: []byte(repoTag)},
	})
	digest, err := b.push(repoTag, spec).Digest()
	b.Check(err)
	return digest
}

// updatable creates a Deployment with a volume at /data, and waits for its pod.
func (b *registryBed) updatable(name, image, autoRollback, volume string) {
	b.Helper()
	b.Wherry(fmt.Sprintf(`apiVersion: apps/v1
kind: Deployment
metadata: {name: %s, annotations: {wherry.dev/auto-rollback: %q}}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      terminationGracePeriodSeconds: 1
      imagePullSecrets: [{name: login}]
      volumes: [{name: data, %[3]s}]
      containers:
      - name: main
        image: %[4]s/%[5]s
        command: [sh, -c, "if grep -q bad /quality; then echo destroyed >/data/rows; else touch /ready; fi; exec sleep 3600"]
        readinessProbe: {exec: {command: [cat, /ready]}, periodSeconds: 1, timeoutSeconds: 300}
        volumeMounts: [{name: data, mountPath: /data}]
  progressDeadlineSeconds: 60
`, name, autoRollback, volume, b.host, image), "apply", "-f", "-")
	b.Soon(testbed.Client, "", "wherry", "rollout", "status", "deployment/"+name)
}

// runs waits until a Deployment has an image and its rollout is complete, and checks the output of a script in its pod.
func (b *registryBed) runs(name, image, want, script string) {
	b.Helper()
	b.Says(testbed.Client, b.host+"/"+image+".", "wherry", "get", "deployment/"+name, "-o",
		"jsonpath={.spec.template.spec.containers[0].image}.")
	b.Soon(testbed.Client, "", "wherry", "rollout", "status", "deployment/"+name)
	if got := b.On(testbed.Client, "", "wherry", "exec", "deployment/"+name, "--", "sh", "-c", script); got != want+"\n" {
		b.Errorf("in deployment %s, %q prints %q, want %q", name, script, got, want)
	}
}

// dailyCheckIsReported turns the setting on, and looks at the status, the web page and the weekly message.
func (b *registryBed) dailyCheckIsReported() {
	b.Helper()
	l, err := b.Bed.Listen(b.Context(), testbed.Client, "tcp", ":8080")
	b.Check(err)
	b.Cleanup(func() { l.Close() })
	var messages harness.LockedBuffer
	receiver := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(&messages, r.Body) })
	go func() { _ = http.Serve(l, receiver) }() // until Close
	b.Wherry("", "alerts", "add", "--type", "ntfy", "http://client:8080/topic")
	b.Wherry("", "-n", "kube-system", "patch", "configmap/wherry", "-p", `{"data":{"daily-image-check":"true"}}`)
	b.Says(testbed.Client, "Images   2 workloads with newer images", "sh", "-c", "wherry status || true")
	b.Says(testbed.Client, "patch 1.0.1-alpine, minor 1.1.0-alpine", "busybox", "wget", "-qO-", b.Page())
	harness.Eventually(b, func() error {
		if !strings.Contains(messages.String(), "NOTE cluster: the daily check has found 2 workloads with newer images") {
			return fmt.Errorf("the receiver has got %q", messages.String())
		}
		return nil
	})
	b.Log(messages.String())
}
