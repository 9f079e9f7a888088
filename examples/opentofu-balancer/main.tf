# A load balancer on port 8080 of every node. The provider reads the OS_* variables of the Octavia guide.
terraform {
  required_providers {
    openstack = { source = "terraform-provider-openstack/openstack" }
  }
}

# Version 3 of the provider always uses Octavia, and has no such setting.
provider "openstack" {
  use_octavia = true
}

variable "member" {
  description = "The address of a web server."
  type        = string
}

resource "openstack_lb_loadbalancer_v2" "web" {
  name          = "web"
  vip_subnet_id = "machines"
}

resource "openstack_lb_listener_v2" "web" {
  name            = "web"
  loadbalancer_id = openstack_lb_loadbalancer_v2.web.id
  protocol        = "HTTP"
  protocol_port   = 8080
}

resource "openstack_lb_pool_v2" "web" {
  name        = "web"
  listener_id = openstack_lb_listener_v2.web.id
  protocol    = "HTTP"
  lb_method   = "ROUND_ROBIN"
}

resource "openstack_lb_member_v2" "web" {
  pool_id       = openstack_lb_pool_v2.web.id
  address       = var.member
  protocol_port = 80
}
