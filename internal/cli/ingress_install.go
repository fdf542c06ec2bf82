package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	utilversion "k8s.io/apimachinery/pkg/util/version"
	"k8s.io/client-go/dynamic"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/gateway-api/pkg/consts"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/cli/definitions"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/settings"
)

// installManager is the field manager of the definitions that install-gateway-api has written.
const installManager = "wherry-install-gateway-api"

var definitionResource = schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"}

var gatewayClassResource = schema.GroupVersionResource{Group: gatewayv1.GroupName, Version: "v1", Resource: "gatewayclasses"}

func (c *ingressCommands) install() *cobra.Command {
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "install-gateway-api",
		Short: "Install the definitions of the Gateway API",
		Long: "Install the ten standard definitions of the Gateway API " + definitions.Version + ", which this program contains, " +
			"and wait until the cluster has accepted the GatewayClass " + routing.GatewayClass + ".\n\n" +
			"Run it again after an upgrade of Wherry. It changes no definition that has a newer version, and none that " +
			"another tool, such as Helm or Flux, has written.",
		Args:              cobra.NoArgs,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: run(func(ctx context.Context, _ []string) error {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			client, err := dynamicClient(c.flags)
			if err != nil {
				return err
			}
			if err := c.installDefinitions(ctx, client.Resource(definitionResource)); err != nil {
				return err
			}
			return c.awaitClass(ctx, client.Resource(gatewayClassResource))
		}),
	}
	cmd.Flags().DurationVar(&timeout, "timeout", 3*time.Minute, "time limit for the whole command")
	return cmd
}

// installDefinitions applies the definitions, and waits until all are established.
func (c *ingressCommands) installDefinitions(ctx context.Context, client dynamic.ResourceInterface) error {
	list, err := definitions.Standard()
	if err != nil {
		return err
	}
	p := c.progress("installing the definitions")
	defer p.Done()
	for i, d := range list {
		p.Set(fmt.Sprintf("%d of %d", i+1, len(list)))
		outcome, err := applyDefinition(ctx, client, d)
		if apierrors.IsForbidden(err) {
			return fmt.Errorf("ask an administrator to run this command: %w", err)
		}
		if err != nil {
			return fmt.Errorf("install the definition %s: %w", d.GetName(), err)
		}
		fmt.Fprintln(c.Out, d.GetName(), outcome)
	}
	for _, d := range list {
		if err := c.awaitCondition(ctx, client, d.GetName(), "Established"); err != nil {
			return fmt.Errorf("the definition %s is not established: %w", d.GetName(), err)
		}
	}
	return nil
}

// applyDefinition writes a definition unless the stored one must stay, and describes the outcome.
func applyDefinition(ctx context.Context, client dynamic.ResourceInterface, d *unstructured.Unstructured) (string, error) {
	// Without Force, the request fails if another tool has just written something else.
	options := metav1.ApplyOptions{FieldManager: installManager}
	stored, err := client.Get(ctx, d.GetName(), metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		_, err = client.Apply(ctx, d.GetName(), d, options)
		return "created", err
	}
	if err != nil {
		return "", err
	}
	if stored.GetDeletionTimestamp() != nil {
		return "", fmt.Errorf("it is being deleted; run this command again when it is gone: wherry why crd/%s", d.GetName())
	}
	if reason := reasonToKeep(stored); reason != "" {
		return "left alone: " + reason, nil
	}
	applied, err := client.Apply(ctx, d.GetName(), d, options)
	switch {
	case err != nil:
		return "", err
	case applied.GetGeneration() == stored.GetGeneration() && releaseOf(stored) == definitions.Version:
		return "unchanged", nil
	}
	return "updated from " + releaseOf(stored), nil
}

// releaseOf returns the release of the Gateway API from which a definition comes.
func releaseOf(d *unstructured.Unstructured) string {
	if release := d.GetAnnotations()[consts.BundleVersionAnnotation]; release != "" {
		return release
	}
	return "an unknown version"
}

// reasonToKeep says why a stored definition must not be replaced, or returns "".
func reasonToKeep(stored *unstructured.Unstructured) string {
	release := releaseOf(stored)
	ours := utilversion.MustParseSemantic(definitions.Version)
	theirs, err := utilversion.ParseSemantic(release)
	managers := specManagers(stored)
	if !slices.Equal(managers, []string{installManager}) {
		managers = slices.DeleteFunc(managers, func(m string) bool { return m == installManager })
		if len(managers) == 0 {
			managers = []string{"another tool"}
		}
		reason := fmt.Sprintf("%s manages it, at %s", strings.Join(managers, " and "), release)
		if err == nil && theirs.LessThan(ours) {
			reason += "; upgrade it there to use the fields of " + definitions.Version
		}
		return reason
	}
	switch {
	case err != nil:
		return "it has " + release + ", which may be newer than " + definitions.Version
	case theirs.GreaterThan(ours):
		return "it has " + release + ", which is newer than " + definitions.Version
	}
	return ""
}

// specManagers returns the field managers that own a part of an object's spec, sorted.
func specManagers(obj *unstructured.Unstructured) (names []string) {
	for _, entry := range obj.GetManagedFields() {
		if entry.Subresource != "" || entry.FieldsV1 == nil {
			continue
		}
		var fields map[string]json.RawMessage
		if err := json.Unmarshal(entry.FieldsV1.GetRawBytes(), &fields); err != nil || fields["f:spec"] != nil {
			names = append(names, entry.Manager)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// awaitClass waits until the cluster has accepted its GatewayClass, unless the ingress is off.
func (c *ingressCommands) awaitClass(ctx context.Context, classes dynamic.ResourceInterface) error {
	kube, err := c.kubeClient()
	if err != nil {
		return err
	}
	stored, err := kube.CoreV1().ConfigMaps(settings.Key.Namespace).Get(ctx, settings.Key.Name, metav1.GetOptions{})
	switch {
	case err == nil && !settings.Of(stored).Ingress.Enabled:
		c.warnAll([]string{settings.IngressOff()})
		return nil
	case err != nil && !apierrors.IsNotFound(err):
		return fmt.Errorf("read the cluster's settings: %w", err)
	}
	const accepted = string(gatewayv1.GatewayClassConditionStatusAccepted)
	if err := c.awaitCondition(ctx, classes, routing.GatewayClass, accepted); err != nil {
		return fmt.Errorf("the definitions are installed, but the GatewayClass %s is not accepted: %w; "+
			"see `wherry status`, and check that the members have this program's version: wherry cluster upgrade",
			routing.GatewayClass, err)
	}
	class, err := classes.Get(ctx, routing.GatewayClass, metav1.GetOptions{})
	if err != nil {
		return err
	}
	if controller, _, _ := unstructured.NestedString(class.Object, "spec", "controllerName"); controller != routing.GatewayController {
		return fmt.Errorf("the GatewayClass %s belongs to the controller %s: create a class of another name with the controllerName %s",
			routing.GatewayClass, controller, routing.GatewayController)
	}
	fmt.Fprintf(c.Out, "The cluster serves Gateways with gatewayClassName: %s.\n", routing.GatewayClass)
	return nil
}

// awaitCondition waits until an object exists and a condition of it is True. If ctx ends first, the error has the last state.
func (c *ingressCommands) awaitCondition(ctx context.Context, client dynamic.ResourceInterface, name, condition string) error {
	p := c.progress("waiting for " + name)
	defer p.Done()
	state := "it does not exist"
	for retry := (backoff.Backoff{First: 20 * time.Millisecond, Last: 500 * time.Millisecond}); ; {
		obj, err := client.Get(ctx, name, metav1.GetOptions{})
		switch {
		case err == nil:
			conditions, err := conditionsOf(obj)
			if err != nil || meta.IsStatusConditionTrue(conditions, condition) {
				return err
			}
			state = "it has no condition " + condition
			if found := meta.FindStatusCondition(conditions, condition); found != nil {
				state = found.Reason + ": " + found.Message
			}
		case !apierrors.IsNotFound(err) && ctx.Err() == nil:
			return err
		}
		p.Set(state)
		if err := retry.Wait(ctx); err != nil {
			return fmt.Errorf("%s (%w)", state, err)
		}
	}
}

func conditionsOf(obj *unstructured.Unstructured) ([]metav1.Condition, error) {
	var typed struct {
		Status struct {
			Conditions []metav1.Condition `json:"conditions"`
		} `json:"status"`
	}
	err := runtime.DefaultUnstructuredConverter.FromUnstructured(obj.Object, &typed)
	return typed.Status.Conditions, err
}

// withInstallHint adds the remedy to kubectl's report of a missing kind of the Gateway API. kubectl passes on only the text
// of an error; a test checks these patterns against its commands.
func withInstallHint(text string) string {
	const (
		kinds = `(gateway|gatewayclass|listenerset|referencegrant|(http|grpc|tls|tcp|udp)route)(e?s)?|backendtlspolic(y|ies)|` +
			`gc|gtw|lset|refgrant|btlspolicy`
		inFile     = `no matches for kind "(\w+)" in version "gateway\.networking\.k8s\.io/(\w+)"`
		inArgument = `(?i)doesn't have a resource type "(` + kinds + `)"`
	)
	matches := regexp.MustCompile(inFile+"|"+inArgument).FindAllStringSubmatch(text, -1)
	if len(matches) == 0 {
		return text
	}
	lines := []string{strings.TrimSuffix(text, "\n")}
	served, err := definitions.Served()
	if err != nil {
		return lines[0] + "\n" + err.Error()
	}
	for _, match := range matches {
		hint := "To add the kinds of " + gatewayv1.GroupVersion.String() + ", run: wherry ingress install-gateway-api"
		if kind := match[1]; kind != "" {
			hint = cmp.Or(served.Hint(kind, match[2]), hint)
		}
		if !slices.Contains(lines, hint) {
			lines = append(lines, hint)
		}
	}
	return strings.Join(lines, "\n")
}
