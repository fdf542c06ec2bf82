// This program uses Wherry's gRPC API: it creates a Deployment, watches its pods until one is
// ready, prints the beginning of that pod's log, and deletes the Deployment.
//
//	go run ./examples/grpc/go --kubeconfig /etc/wherry/admin.kubeconfig --image nginx
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"net/url"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/types/known/anypb"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/wherry-project/wherry/client/wherryv1"
)

const (
	namespace = "default"
	name      = "grpc-example-go"
)

func main() {
	kubeconfig := flag.String("kubeconfig", "/etc/wherry/admin.kubeconfig", "the file with the cluster's address and your credentials")
	image := flag.String("image", "nginx", "the image of the pods")
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	if err := run(ctx, *kubeconfig, *image); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, kubeconfig, image string) (err error) {
	conn, err := connect(kubeconfig)
	if err != nil {
		return err
	}
	defer conn.Close()
	resources := wherryv1.NewResourcesClient(conn)
	pods := wherryv1.NewPodsClient(conn)

	deployment, err := wrap("k8s.io.api.apps.v1.Deployment", newDeployment(image))
	if err != nil {
		return err
	}
	collection := &wherryv1.Target{Group: "apps", Version: "v1", Resource: "deployments", Namespace: namespace}
	if _, err := resources.Create(ctx, &wherryv1.CreateRequest{Target: collection,
		Object: &wherryv1.Object{Content: &wherryv1.Object_Protobuf{Protobuf: deployment}}}); err != nil {
		return err
	}
	fmt.Println("created deployment", name)
	defer func() {
		target := &wherryv1.Target{Group: "apps", Version: "v1", Resource: "deployments", Namespace: namespace, Name: name}
		_, derr := resources.Delete(ctx, &wherryv1.DeleteRequest{Target: target})
		err = errors.Join(err, derr)
	}()

	pod, err := readyPod(ctx, resources)
	if err != nil {
		return err
	}
	logs, err := pods.Logs(ctx, &wherryv1.LogsRequest{Namespace: namespace, Pod: pod, Follow: true})
	if err != nil {
		return err
	}
	first, err := logs.Recv() // waits until the program has written something
	if err != nil {
		return err
	}
	_, err = os.Stdout.Write(first.GetData())
	return err
}

// connect dials the cluster of a kubeconfig. The gRPC API has the same certificates as the
// Kubernetes API, and port 7443.
func connect(kubeconfig string) (*grpc.ClientConn, error) {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return nil, err
	}
	tls, err := rest.TLSConfigFor(config)
	if err != nil {
		return nil, err
	}
	server, err := url.Parse(config.Host)
	if err != nil {
		return nil, err
	}
	return grpc.NewClient(net.JoinHostPort(server.Hostname(), "7443"), grpc.WithTransportCredentials(credentials.NewTLS(tls)))
}

// wrap packs a Kubernetes object into an Any, as all requests expect it.
func wrap(message string, object interface{ Marshal() ([]byte, error) }) (*anypb.Any, error) {
	b, err := object.Marshal()
	return &anypb.Any{TypeUrl: "type.googleapis.com/" + message, Value: b}, err
}

func newDeployment(image string) *appsv1.Deployment {
	labels := map[string]string{"app": name}
	return &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: appsv1.DeploymentSpec{
			Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: labels},
				Spec: corev1.PodSpec{
					Containers: []corev1.Container{{Name: "main", Image: image, ImagePullPolicy: corev1.PullIfNotPresent}},
				},
			},
		},
	}
}

// readyPod watches the Deployment's pods until one is ready, and returns its name.
func readyPod(ctx context.Context, resources wherryv1.ResourcesClient) (string, error) {
	watch, err := resources.Watch(ctx, &wherryv1.WatchRequest{
		Target:    &wherryv1.Target{Version: "v1", Resource: "pods", Namespace: namespace},
		Selection: &wherryv1.Selection{Labels: "app=" + name},
	})
	if err != nil {
		return "", err
	}
	for {
		event, err := watch.Recv()
		if err != nil {
			return "", err
		}
		var pod corev1.Pod
		if err := pod.Unmarshal(event.GetObject().GetProtobuf().GetValue()); err != nil {
			return "", err
		}
		fmt.Println("pod", pod.Name, "is", pod.Status.Phase)
		for _, c := range pod.Status.Conditions {
			if c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue {
				return pod.Name, nil
			}
		}
	}
}
