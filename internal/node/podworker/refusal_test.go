package podworker

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestUnsupportedFields(t *testing.T) {
	for _, tt := range []struct {
		name   string
		want   string
		change func(*corev1.Pod)
	}{
		{"seccomp annotation", "Failed(UnsupportedField)", func(p *corev1.Pod) {
			p.Annotations = map[string]string{"seccomp.security.alpha.kubernetes.io/pod": "localhost/a"}
		}},
		{"Windows", "Failed(PodOSNotSupported)", func(p *corev1.Pod) { p.Spec.OS = &corev1.PodOS{Name: corev1.Windows} }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
				tt.change(p)
				b.run(p)
				b.is(p, tt.want)
				b.restart(b.stored(p))
				b.is(p, tt.want)
			})
		})
	}
}

func TestUnsupportedEphemeralContainer(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		debug := con("look", "serve")
		w := b.run(p)
		b.is(p, "Running Ready | a Running ready")
		debug.SecurityContext = &corev1.SecurityContext{AppArmorProfile: &corev1.AppArmorProfile{Type: "RuntimeDefault"}}
		w.Want(with(b.stored(p), debug, ""))
		if !b.had("Cannot enforce AppArmor") || b.had("Started container look") {
			t.Errorf("happened %v", b.events)
		}
	})
}

func TestAllowedUnsafeSysctls(t *testing.T) {
	for _, tt := range []struct {
		name    string
		allowed string
		want    string
	}{
		{"others are allowed", "kernel.msg*", "Failed(SysctlForbidden)"},
		{"allowed", "net.ipv4.*", "Running Ready | a Running ready"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				b.cl.maps["kube-system/wherry"] = &corev1.ConfigMap{Data: map[string]string{"allowed-unsafe-sysctls": tt.allowed}}
				p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
				p.Spec.SecurityContext = &corev1.PodSecurityContext{Sysctls: []corev1.Sysctl{{Name: "net.ipv4.ip_forward", Value: "1"}}}
				b.run(p)
				b.is(p, tt.want)
			})
		})
	}
}

func TestRestartRules(t *testing.T) {
	for _, tt := range []struct {
		name     string
		operator corev1.ContainerRestartRuleOnExitCodesOperator
		restarts bool
	}{
		{"the rule matches", "In", true},
		{"no rule matches", "NotIn", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				c := con("a", "false")
				c.RestartPolicy = new(corev1.ContainerRestartPolicyNever)
				c.RestartPolicyRules = []corev1.ContainerRestartRule{{
					Action: "Restart", ExitCodes: &corev1.ContainerRestartRuleOnExitCodes{Operator: tt.operator, Values: []int32{1}},
				}}
				p := podOf(corev1.RestartPolicyNever, c)
				b.run(p)
				if tt.restarts {
					b.is(p, "Running | a CrashLoopBackOff last Error/1 #1")
				} else {
					b.is(p, "Failed | a Error/1")
				}
			})
		})
	}
}
