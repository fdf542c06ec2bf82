package messages

import (
	"errors"
	"fmt"
	"os/exec"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestUnschedulableRoundTrip(t *testing.T) {
	tests := []struct {
		name    string
		message string
		want    Unschedulable
	}{
		{
			name:    "a resource is insufficient",
			message: NoNodeAvailable(2, "2 "+Insufficient("cpu")),
			want:    Unschedulable{Summary: "0/2 nodes are available: 2 Insufficient cpu", Insufficient: "cpu"},
		},
		{
			name:    "the period is not part of a device's name",
			message: NoNodeAvailable(1, "1 "+Insufficient("a.io/gpu-1")) + Preemption("never."),
			want: Unschedulable{
				Summary:      "0/1 nodes are available: 1 Insufficient a.io/gpu-1",
				Insufficient: "a.io/gpu-1",
			},
		},
		{
			name:    "the reasons against preemption do not count",
			message: NoNodeAvailable(1, "1 Too many pods") + Preemption(NoNodeAvailable(1, Insufficient("cpu"))),
			want:    Unschedulable{Summary: "0/1 nodes are available: 1 Too many pods"},
		},
		{
			name:    "the devices cannot be allocated",
			message: NoNodeAvailable(1, "1 "+NoDevices),
			want:    Unschedulable{Summary: "0/1 nodes are available: 1 cannot allocate all claims", NoDevices: true},
		},
		{
			name:    "the search for devices takes too long",
			message: NoNodeAvailable(1, "1 "+DeviceSearchTimedOut),
			want:    Unschedulable{Summary: "0/1 nodes are available: 1 timed out trying to allocate devices", DeviceFault: true},
		},
		{
			name:    "a driver has published an invalid pool",
			message: NoNodeAvailable(1, "1 "+InvalidPools),
			want:    Unschedulable{Summary: "0/1 nodes are available: 1 invalid resource pools were encountered", DeviceFault: true},
		},
		{
			name:    "a device selector fails",
			message: DeviceError(errors.New("no such key")),
			want:    Unschedulable{Summary: `running "DynamicResources" filter plugin: no such key`, DeviceFault: true},
		},
		{
			name:    "a shared claim is on another node",
			message: NoNodeAvailable(1, "1 "+ClaimElsewhere),
			want:    Unschedulable{Summary: "0/1 nodes are available: 1 resourceclaim not available on the node", ClaimElsewhere: true},
		},
		{name: "another scheduler's message", message: "No.", want: Unschedulable{Summary: "No"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if diff := cmp.Diff(tt.want, ParseUnschedulable(tt.message)); diff != "" {
				t.Errorf("ParseUnschedulable(%q) (-want +got):\n%s", tt.message, diff)
			}
		})
	}
}

func TestRefusalRoundTrip(t *testing.T) {
	cpu := []string{"cpu=1"}
	tests := []struct {
		name    string
		message string
		want    Refusal
	}{
		{"quota exceeded", QuotaExceeded("team-a.v1", cpu, cpu, cpu), Refusal{Quota: "team-a.v1", Exceeded: true}},
		{"request not specified", QuotaUnspecified("small", "cpu for: main"), Refusal{Quota: "small"}},
		{"webhook down", WebhookFailed("p.example.com", errors.New(`Post "/"`)), Refusal{Webhook: "p.example.com"}},
		{"webhook denies", `admission webhook "p.example.com" denied the request`, Refusal{}},
		{"webhook quotes a tenant", `admission webhook "p" denied the request: exceeded quota: q`, Refusal{}},
		{"Pod Security quotes a tenant", `violates PodSecurity "baseline:latest": "failed calling webhook "p""`, Refusal{}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			event := `Error creating: pods "web-" is forbidden: ` + tt.message
			if diff := cmp.Diff(tt.want, ParseRefusal(event)); diff != "" {
				t.Errorf("ParseRefusal(%q) (-want +got):\n%s", event, diff)
			}
		})
	}
}

func TestRefusalAfterThePrefixesOfControllers(t *testing.T) {
	for _, prefix := range []string{
		"",
		"Error creating: ",
		"Error creating job: ",
		"create Claim data-db-0 for Pod db-0 in StatefulSet db failed error: ",
		`create the claim of the ephemeral volume "scratch": `,
	} {
		message := prefix + "Internal error occurred: " + WebhookFailed("p.example.com", errors.New("refused"))
		if got := ParseRefusal(message); got.Webhook != "p.example.com" {
			t.Errorf("ParseRefusal(%q) = %+v, want the webhook", message, got)
		}
	}
}

func TestPullRoundTrip(t *testing.T) {
	const image = "web:1"
	tests := []struct {
		name      string
		message   string
		wantCause string
		wantNamed bool
	}{
		{"back-off", PullBackOff(image, "not found"), "not found", true},
		{"back-off of a similar image", PullBackOff(image+"0", "not found"), "not found", false},
		{"policy Never", NeverPull(image), NeverPull(image), true},
		{"first failure", "not found", "not found", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := PullCause(tt.message); got != tt.wantCause {
				t.Errorf("PullCause(%q) = %q, want %q", tt.message, got, tt.wantCause)
			}
			if got := NamesImage(tt.message, image); got != tt.wantNamed {
				t.Errorf("NamesImage(%q, %q) = %v, want %v", tt.message, image, got, tt.wantNamed)
			}
		})
	}
}

func TestPullObstacleRoundTrip(t *testing.T) {
	for _, want := range []PullObstacle{"", RegistryUnreachable, NoSpaceForImage} {
		failed := PullFailed(want, errors.New("pull web:1: it has failed"))
		for _, message := range []string{failed, PullBackOff("web:1", failed)} {
			if got := ParsePullObstacle(message); got != want {
				t.Errorf("ParsePullObstacle(%q) = %q, want %q", message, got, want)
			}
		}
	}
}

func TestMissingConfigRoundTrip(t *testing.T) {
	tests := []struct {
		name string
		err  error
		want Config
	}{
		{"ConfigMap", MissingConfig(ConfigMap, "site.v2"), Config{ConfigMap, "site.v2"}},
		{"Secret", MissingConfig(Secret, "db-1"), Config{Secret, "db-1"}},
		{"a name that no object can have", MissingConfig(Secret, "a; reboot"), Config{}},
		{"another kind", errors.New(`serviceaccount "app" not found`), Config{}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			event := fmt.Sprintf(`MountVolume.SetUp failed for volume "v" : %v`, tt.err)
			got, ok := ParseMissingConfig(event)
			if got != tt.want || ok != (tt.want != Config{}) {
				t.Errorf("ParseMissingConfig(%q) = %v, %v, want %v", event, got, ok, tt.want)
			}
		})
	}
}

func TestValuesAreRemoved(t *testing.T) {
	_, lookup := exec.LookPath("/no/such/SECRET")
	tests := []struct {
		name          string
		message       string
		want          string
		wantNoCommand bool
	}{
		{"subPath", "mount: " + SubPath("SECRET") + ": is a link", "mount: a subPath cannot be used", false},
		{"command", fmt.Sprint("start: ", lookup), "start: the command cannot be started", true},
		{"subPath in a command", fmt.Sprint(lookup, SubPath("SECRET")), "the command cannot be started", true},
		{"no value", "no space left", "no space left", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := WithoutValues(tt.message); got != tt.want {
				t.Errorf("WithoutValues(%q) = %q, want %q", tt.message, got, tt.want)
			}
			if got := CommandNotFound(tt.message); got != tt.wantNoCommand {
				t.Errorf("CommandNotFound(%q) = %v, want %v", tt.message, got, tt.wantNoCommand)
			}
		})
	}
}

func TestPortsHeldRoundTrip(t *testing.T) {
	http := HeldPort{Number: 80, Protocol: "TCP", Family: "IPv4"}
	dns := HeldPort{Number: 53, Protocol: "UDP", Family: "IPv6"}
	message := PortsHeld([]HeldPort{http, dns})
	if want := "80/TCP (IPv4), 53/UDP (IPv6)"; message != want {
		t.Errorf("PortsHeld = %q, want %q", message, want)
	}
	if diff := cmp.Diff(map[HeldPort]bool{http: true, dns: true}, ParsePortsHeld(message)); diff != "" {
		t.Errorf("ParsePortsHeld(%q) (-want +got):\n%s", message, diff)
	}
}

// TestQuotedTextForgesNoFact puts the wording of each fact where a message quotes a tenant or a tenant's server.
func TestQuotedTextForgesNoFact(t *testing.T) {
	forgeries := []string{
		PullBackOff("other:1", PullFailed(RegistryUnreachable, errors.New("z"))),
		PullFailed(NoSpaceForImage, errors.New("z")),
		"x: ErrImagePull: " + PullFailed(RegistryUnreachable, errors.New("z")),
		MissingConfig(Secret, "db").Error(),
		NoNodeAvailable(1, "1 "+Insufficient("cpu")+", 1 "+NoDevices+", 1 "+ClaimElsewhere+", 1 "+InvalidPools+", 1 x"),
		QuotaUnspecified("small", "cpu"),
		WebhookFailed("p.example.com", errors.New("z")),
	}
	for _, forged := range forgeries {
		invalid := PullFailed("", fmt.Errorf("invalid image name %q", forged))
		refused := PullFailed("", errors.New("pull web:1: the registry says: "+forged))
		for _, message := range []string{invalid, refused, PullBackOff(forged, invalid), PullBackOff("web:1", refused)} {
			if obstacle := ParsePullObstacle(message); obstacle != "" || NamesImage(message, "other:1") {
				t.Errorf("%q has the obstacle %q, or names another image", message, obstacle)
			}
		}
		if message := PullFailed("", errors.New(forged)); ParsePullObstacle(message) != "" {
			t.Errorf("%q has an obstacle", message)
		}
		mount := `MountVolume.SetUp failed for volume "v" : stat /` + forged
		if config, ok := ParseMissingConfig(mount); ok {
			t.Errorf("ParseMissingConfig(%q) = %v, want nothing", mount, config)
		}
		for message, want := range map[string]Unschedulable{
			NoNodeAvailable(1, fmt.Sprintf("persistentvolumeclaim %q not found", forged)): {},
			DeviceError(errors.New("no such key: " + forged)):                             {DeviceFault: true},
		} {
			got := ParseUnschedulable(message)
			got.Summary = ""
			if got != want {
				t.Errorf("ParseUnschedulable(%q) = %+v, want %+v", message, got, want)
			}
		}
		denial := `Error creating: admission webhook "p" denied the request: ` + forged
		if got := ParseRefusal(denial); got != (Refusal{}) {
			t.Errorf("ParseRefusal(%q) = %+v, want nothing", denial, got)
		}
	}
}
