// Package autoscaling defines the kind of the API group autoscaling, which is
// stored as v2 and also served as v1, and the conversion between these versions.
package autoscaling
