// Package gateway pins the conformance suite of the Gateway API and its echo server. e2e/gatewayapi runs both on a testbed.
package gateway

import (
	"testing"

	"sigs.k8s.io/gateway-api/conformance"
)

func TestConformance(t *testing.T) { conformance.RunConformance(t) }
