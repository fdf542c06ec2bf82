// This program applies a manifest, waits for the rollout of its last Deployment, asks why that has trouble, and follows
// the log of a pod with the label app=NAME-OF-THE-DEPLOYMENT. Run it as: go run ./examples/grpc/go examples/hello.yaml
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"slices"

	"github.com/wherry-project/wherry/client"
	api "github.com/wherry-project/wherry/client/wherryv1"
)

// object has the fields of Deployments and pods that the program reads.
type object struct {
	Metadata struct{ Name string }
	Spec     struct{ Replicas int }
	Status   struct {
		ObservedGeneration int64
		AvailableReplicas  int
		Conditions         []condition
	}
}

type condition struct{ Reason string }

func main() {
	if len(os.Args) != 2 {
		log.Fatalf("usage: %s MANIFEST", os.Args[0])
	}
	ctx := context.Background()
	conn := must(client.Dial("")) // $KUBECONFIG, or ~/.kube/config
	defer conn.Close()
	resources := api.NewResourcesClient(conn)

	var applied *api.ApplyResponse
	results := must(resources.Apply(ctx, &api.ApplyRequest{Manifest: string(must(os.ReadFile(os.Args[1])))}))
	for r, err := results.Recv(); err != io.EOF; r, err = results.Recv() {
		fmt.Println(must(r, err).Kind, r.Target.Name, r.Outcome, r.Warnings)
		if r.Kind == "Deployment" {
			applied = r
		}
	}
	if applied == nil {
		return
	}
	at := applied.Target

	var done, failed bool
	events := must(resources.Watch(ctx, &api.WatchRequest{Target: at, Format: api.Format_FORMAT_JSON}))
	for !done && !failed {
		deployment := decode(must(events.Recv()).Object)
		if s := deployment.Status; s.ObservedGeneration >= applied.Generation {
			done = slices.Contains(s.Conditions, condition{"NewReplicaSetAvailable"}) && s.AvailableReplicas >= deployment.Spec.Replicas
			failed = slices.Contains(s.Conditions, condition{"ProgressDeadlineExceeded"})
		}
	}

	why := &api.ExplainObjectRequest{Resource: "deployments.apps", Namespace: at.Namespace, Name: at.Name}
	for _, chain := range must(api.NewStatusClient(conn).ExplainObject(ctx, why)).Chains {
		for _, step := range chain.Steps {
			fmt.Println("why:", step.Object.Kind, step.Object.Name, step.Cause, step.Advice)
		}
	}
	if failed {
		log.Fatal("the rollout has failed")
	}

	pods := must(resources.List(ctx, &api.ListRequest{
		Target:    &api.Target{Resource: "pods", Namespace: at.Namespace},
		Selection: &api.Selection{Labels: "app=" + at.Name},
		Format:    api.Format_FORMAT_JSON,
	})).Objects
	if len(pods) == 0 {
		log.Fatal("no pod has the label app=", at.Name)
	}
	pod := decode(pods[0]).Metadata.Name
	parts := must(api.NewPodsClient(conn).Logs(ctx, &api.LogsRequest{Namespace: at.Namespace, Pod: pod, Follow: true}))
	for part, err := parts.Recv(); err != io.EOF; part, err = parts.Recv() {
		fmt.Printf("%s", must(part, err).Data)
	}
}

func decode(o *api.Object) object {
	var decoded object
	return *must(&decoded, json.Unmarshal([]byte(o.GetJson()), &decoded))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
