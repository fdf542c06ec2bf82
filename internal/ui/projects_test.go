package ui

import (
	"regexp"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/client/wherryv1"
)

const projectObjects = `
deployments:
- metadata:
    name: my-web
    namespace: blog
    labels: &labels {compose.wherry.dev/project: blog}
    annotations: {compose.wherry.dev/services: '{"services":[{"name":"my_web"}]}', deployment.kubernetes.io/revision: "1"}
  spec: {template: {metadata: {labels: *labels}}}
jobs:
- {metadata: {name: worker, namespace: blog, labels: *labels}, status: {active: 1, ready: 1}}
- {metadata: {name: forged, namespace: evil, labels: *labels}}
pods:
- metadata: {name: w, namespace: blog, labels: *labels, ownerReferences: [{kind: Job, name: worker, controller: true}]}
  spec: {containers: [{name: w, ports: [{hostPort: 3000, containerPort: 80}, {hostPort: 2200, containerPort: 22}]}]}
  status: {phase: Running, hostIP: 10.0.0.1}
services:
- {metadata: {name: s, namespace: blog}, spec: {selector: *labels}}
ingresses:
- metadata: {name: i, namespace: blog}
  spec: {tls: [{}], rules: [{host: blog.example, http: {paths: [{path: /, backend: {service: {name: s}}}]}}]}
`

func TestPagesOfAProject(t *testing.T) {
	inCluster(t, func(c *fakeCluster) {
		c.objects = nil
		if err := yaml.Unmarshal([]byte(projectObjects), &c.objects); err != nil {
			c.t.Fatal(err)
		}
		c.status.Projects = []*wherryv1.ComposeProject{{Name: "blog", Namespace: "blog", OwnNamespace: true}}
		c.status.ComposeContainers = &wherryv1.Count{Ready: 1, Total: 2}
		c.status.Problems = c.status.Problems[:1]
		c.status.Problems[0].Object = &wherryv1.Subject{Kind: "Job", Namespace: "blog", Name: "worker", Project: "blog", Service: "worker"}
		c.status.Problems[0].CheckOutput = []string{"<refused>"}
		for path, parts := range map[string][]string{
			"": {
				"service worker of project blog", "&lt;refused&gt;", "Project blog", ">my_web<", `href="https://blog.example/"`,
				"1 of 1 ready", `href="http://10.0.0.1:3000"`, "<span>10.0.0.1:2200</span>", "Others", "forged",
			},
			"Deployment/blog/my-web": {"Project blog", ">my_web<", "Containers"},
			"Namespace/blog":         {"wherry compose -p blog restore --to POINT"},
		} {
			_, page := c.get(path)
			text := regexp.MustCompile(`<[^>]*>`).ReplaceAllString(page, " ")
			if word := regexp.MustCompile(`(?i)\b(pod|deployment|namespace).*`).FindString(text); word != "" {
				c.t.Errorf("the page %q says %q", path, word)
			}
			for _, part := range parts {
				_, rest, found := strings.Cut(page, part)
				if !found {
					c.t.Fatalf("the page %q lacks %q in:\n%s", path, part, page)
				}
				page = rest
			}
		}
	})
}
