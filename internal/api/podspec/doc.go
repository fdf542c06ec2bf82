// Package podspec implements the rules for pod specs and pod templates: defaults, validation,
// quality of service, effective requests, and table columns. Pods and all kinds with a pod template
// use it.
package podspec
