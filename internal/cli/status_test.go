package cli

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/client-go/tools/clientcmd"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/dialerr"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

// fixedStatus is a Status service with one answer.
type fixedStatus struct {
	wherryv1.StatusClient
	status *wherryv1.GetStatusResponse
	err    error
}

func (f fixedStatus) GetStatus(
	context.Context, *wherryv1.GetStatusRequest, ...grpc.CallOption,
) (*wherryv1.GetStatusResponse, error) {
	return f.status, f.err
}

// printerTo returns a printer that can read only the log of the pod "readable".
func printerTo(out io.Writer) problemPrinter {
	logTail := func(_ context.Context, _ string, log *wherryv1.ContainerLog) (string, error) {
		if log.GetPod() != "readable" {
			return "the body of the error", errors.New("forbidden")
		}
		return "first\r\nlast\n", nil
	}
	return problemPrinter{out: out, logTail: logTail}
}

func podProblem(name string) *wherryv1.Problem {
	return &wherryv1.Problem{
		Object:   &wherryv1.Subject{Kind: "Pod", Namespace: "a", Name: name},
		Severity: wherryv1.Severity_SEVERITY_WARNING,
		Reason:   "CrashLoop",
		Cause:    "it ends",
		Advice:   "Run",
		Remedy:   remedy.Local("fix").Proto(),
		Log:      &wherryv1.ContainerLog{Pod: name},
	}
}

func TestShowStatus(t *testing.T) {
	const (
		headline = "WARNING  pod a/p: CrashLoop\n"
		details  = "  It ends.\n  Run:\n    fix\n"
	)
	silenced := podProblem("p")
	silenced.Silenced = true
	onlySilenced := &wherryv1.GetStatusResponse{Problems: []*wherryv1.Problem{silenced}}
	repeated := func(n int, p *wherryv1.Problem) *wherryv1.GetStatusResponse {
		problems := slices.Repeat([]*wherryv1.Problem{p}, n)
		return &wherryv1.GetStatusResponse{ProblemCount: int32(n), Problems: problems}
	}
	tests := []struct {
		name    string
		status  *wherryv1.GetStatusResponse
		output  string
		want    string
		wantErr error
	}{
		{
			name: "healthy, for an administrator",
			status: &wherryv1.GetStatusResponse{
				HasLeader: true,
				Members:   []*wherryv1.MemberState{{Name: "c1", Reachable: true, Leader: true}, {Name: "c2"}},
				Pods:      &wherryv1.Count{Ready: 1, Total: 2},
			},
			want: "No problems\n\nMembers  c1 leads, c2 does not answer\n" +
				"Pods     1 of 2 ready\nBackup   never\n",
		},
		{
			name:   "healthy, for a tenant",
			status: &wherryv1.GetStatusResponse{HasLeader: true},
			want:   "No problems\n\nThis covers only the objects that you may read.\n",
		},
		{name: "silenced", status: onlySilenced, want: "No problems (1 silenced)\n"},
		{
			name:   "silenced, in detail",
			status: onlySilenced,
			output: "wide",
			want:   "No problems (1 silenced)\n\nSILENCED pod a/p: CrashLoop\n" + details,
		},
		{
			name:   "with the end of a log",
			status: repeated(1, podProblem("readable")),
			want: "1 problem\n\nWARNING  pod a/readable: CrashLoop\n" +
				"  It ends.\n  | first\n  | last\n  Run:\n    fix\n",
			wantErr: cmdutil.ErrExit,
		},
		{
			name:   "more than one screen",
			status: repeated(12, podProblem("p")),
			want: "12 problems\n" + strings.Repeat("\n"+headline+details, 4) +
				"\n" + strings.Repeat(headline, 6) +
				"and 2 more\n`wherry status -o wide` shows all details.\n",
			wantErr: cmdutil.ErrExit,
		},
		{
			name:    "more than one screen, in detail",
			status:  repeated(12, podProblem("p")),
			output:  "wide",
			want:    "12 problems\n" + strings.Repeat("\n"+headline+details, 12),
			wantErr: cmdutil.ErrExit,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var out strings.Builder
			err := showStatus(t.Context(), fixedStatus{status: tt.status}, printerTo(&out), "", tt.output)
			if !errors.Is(err, tt.wantErr) {
				t.Errorf("the error is %v, want %v", err, tt.wantErr)
			}
			if diff := cmp.Diff(tt.want, out.String()); diff != "" {
				t.Errorf("the output for %v (-want +got):\n%s", tt.status, diff)
			}
		})
	}
}

func TestRequestTimeoutLimitsStatusAndWhy(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	_, address, kubeconfig := serve(t)
	for _, command := range []string{"status", "why cluster"} {
		args := append(strings.Fields(command), "--request-timeout=1ns", "--kubeconfig", kubeconfig, "--grpc-address", address)
		if _, _, err := execute("", args...); err == nil || !strings.Contains(err.Error(), "deadline exceeded") {
			t.Errorf("%s: %v, want an error about the deadline", command, err)
		}
	}
}

func TestOnlyFailedDialIsUnreachable(t *testing.T) {
	cause := errors.New("no route")
	tests := []struct {
		name string
		err  error
		want bool
	}{
		{"the dial fails", &dialerr.Error{Stage: dialerr.Dial, Cause: cause}, true},
		{"the handshake fails", &dialerr.Error{Stage: dialerr.Handshake, Cause: cause}, false},
		{"a member quotes its own failure", apierr.Unavailable("dial tcp 10.0.0.2:7443: no route"), false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			status, err := getStatus(t.Context(), fixedStatus{err: tt.err}, "")
			if got := err == nil && status.GetProblems()[0].GetReason() == "Unreachable"; got != tt.want {
				t.Errorf("the cluster counts as unreachable: %v, want %v", got, tt.want)
			}
		})
	}
}

func TestShowChains(t *testing.T) {
	quiet := podProblem("p")
	quiet.Severity = wherryv1.Severity_SEVERITY_NONE
	tests := []struct {
		name       string
		chains     []*wherryv1.Chain
		unexamined bool
		want       string
		wantErr    error
	}{
		{name: "no trouble", want: "pod/p has no problem.\n"},
		{
			name:       "a kind without a rule",
			unexamined: true,
			want: "pod/p was not examined: there is no rule for its kind. " +
				"`wherry describe` shows its status and its Events.\n",
		},
		{
			name:   "an intended state",
			chains: []*wherryv1.Chain{{Steps: []*wherryv1.Problem{quiet}}},
			want:   "pod a/p: it ends\n  Run:\n    fix\n",
		},
		{
			name:    "a problem of another object",
			chains:  []*wherryv1.Chain{{Steps: []*wherryv1.Problem{podProblem("p"), podProblem("q")}}},
			want:    "pod a/p: it ends\n→ pod a/q: it ends\n  Run:\n    fix\n",
			wantErr: cmdutil.ErrExit,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var out strings.Builder
			resp := &wherryv1.ExplainObjectResponse{Chains: tt.chains, Unexamined: tt.unexamined}
			err := showChains(t.Context(), printerTo(&out), "pod/p", resp)
			if !errors.Is(err, tt.wantErr) || out.String() != tt.want {
				t.Errorf("showChains(%v) printed %q, %v, want %q, %v",
					tt.chains, &out, err, tt.want, tt.wantErr)
			}
		})
	}
}

// fixedKinds knows nodes and claims, and has the default namespace "home".
type fixedKinds struct {
	genericclioptions.RESTClientGetter
}

func (fixedKinds) ToRESTMapper() (meta.RESTMapper, error) {
	mapper := meta.NewDefaultRESTMapper(nil)
	mapper.Add(corev1.SchemeGroupVersion.WithKind("Node"), meta.RESTScopeRoot)
	mapper.Add(corev1.SchemeGroupVersion.WithKind("PersistentVolumeClaim"), meta.RESTScopeNamespace)
	return mapper, nil
}

func (fixedKinds) ToRawKubeConfigLoader() clientcmd.ClientConfig {
	var overrides clientcmd.ConfigOverrides
	overrides.Context.Namespace = "home"
	var noFiles clientcmd.ClientConfigLoadingRules
	return clientcmd.NewNonInteractiveDeferredLoadingClientConfig(&noFiles, &overrides)
}

func TestExplainRequest(t *testing.T) {
	tests := []struct {
		name    string
		subject string
		// want is RESOURCE/NAMESPACE/NAME, or "" for an error.
		want string
	}{
		{"the cluster", "cluster", "members//"},
		{"a member", "member/c1", "members//c1"},
		{"a kind without namespaces", "Node/n1", "nodes//n1"},
		{"the default namespace", "claim/data", "persistentvolumeclaims/home/data"},
		{"as status prints it", "claim/shop/data", "persistentvolumeclaims/shop/data"},
		{"no name", "member", ""},
		{"an unknown kind", "boat/a", ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r, err := explainRequest(fixedKinds{}, tt.subject)
			got := ""
			if err == nil {
				got = r.GetResource() + "/" + r.GetNamespace() + "/" + r.GetName()
			}
			if got != tt.want {
				t.Errorf("explainRequest(%q) = %q, %v, want %q", tt.subject, got, err, tt.want)
			}
		})
	}
}
