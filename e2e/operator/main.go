// Operator is a program as users of Kubernetes write them, with controller-runtime: a controller for a custom
// resource with two versions, and webhooks that default, validate and convert it. Tests run it in the cluster.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/scheme"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	"sigs.k8s.io/controller-runtime/pkg/log/zap"
	"sigs.k8s.io/controller-runtime/pkg/webhook"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"
)

const finalizer = group + "/farewell"

func main() {
	ctrl.SetLogger(zap.New())
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "operator:", err)
		os.Exit(1)
	}
}

func run() error {
	config, err := ctrl.GetConfig()
	if err != nil {
		return err
	}
	register(scheme.Scheme)
	mgr, err := ctrl.NewManager(config, ctrl.Options{
		LeaderElection: true, LeaderElectionID: "operator", LeaderElectionReleaseOnCancel: true,
		WebhookServer: webhook.NewServer(webhook.Options{CertDir: "/certificates"}),
	})
	if err != nil {
		return err
	}
	if err := ctrl.NewControllerManagedBy(mgr).For(&Greeting{}).Owns(&corev1.ConfigMap{}).Complete(&controller{
		mgr.GetClient(),
	}); err != nil {
		return err
	}
	if err := ctrl.NewWebhookManagedBy(mgr, &Greeting{}).WithDefaulter(defaulter{}).WithValidator(validator{}).Complete(); err != nil {
		return err
	}
	return mgr.Start(ctrl.SetupSignalHandler())
}

// controller keeps a ConfigMap with the text of each Greeting. When a Greeting is deleted, it leaves a ConfigMap
// that says goodbye.
type controller struct{ client.Client }

// Reconcile implements reconcile.Reconciler.
func (c *controller) Reconcile(ctx context.Context, r ctrl.Request) (ctrl.Result, error) {
	g := &Greeting{}
	if err := c.Get(ctx, r.NamespacedName, g); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	if g.DeletionTimestamp != nil {
		farewell := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: g.Namespace, Name: g.Name + "-farewell"}}
		if err := c.Create(ctx, farewell); err != nil && !apierrors.IsAlreadyExists(err) {
			return ctrl.Result{}, err
		}
		if controllerutil.RemoveFinalizer(g, finalizer) {
			return ctrl.Result{}, c.Update(ctx, g)
		}
		return ctrl.Result{}, nil
	}
	if controllerutil.AddFinalizer(g, finalizer) {
		if err := c.Update(ctx, g); err != nil {
			return ctrl.Result{}, err
		}
	}
	m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: g.Namespace, Name: g.Name}}
	_, err := controllerutil.CreateOrUpdate(ctx, c, m, func() error {
		m.Data = map[string]string{"text": g.text(), "by": os.Getenv("HOSTNAME")}
		return controllerutil.SetControllerReference(g, m, c.Scheme())
	})
	if err != nil || g.Status.ConfigMap == m.Name {
		return ctrl.Result{}, err
	}
	g.Status.ConfigMap = m.Name
	return ctrl.Result{}, c.Status().Update(ctx, g)
}

type defaulter struct{}

// Default implements admission.Defaulter.
func (defaulter) Default(_ context.Context, g *Greeting) error {
	g.Spec.To = cmp.Or(g.Spec.To, "world")
	return nil
}

type validator struct{}

// ValidateCreate implements admission.Validator.
func (validator) ValidateCreate(_ context.Context, g *Greeting) (admission.Warnings, error) {
	if g.Spec.Words == "" {
		return nil, errors.New("nothing to say")
	}
	return admission.Warnings{"greetings are public"}, nil
}

// ValidateUpdate implements admission.Validator.
func (validator) ValidateUpdate(_ context.Context, old, g *Greeting) (admission.Warnings, error) {
	if g.Spec.To != old.Spec.To {
		return nil, errors.New("the addressee cannot change")
	}
	return nil, nil
}

// ValidateDelete implements admission.Validator.
func (validator) ValidateDelete(context.Context, *Greeting) (admission.Warnings, error) {
	return nil, nil
}
