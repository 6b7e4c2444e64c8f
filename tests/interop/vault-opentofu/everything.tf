# Every secrets engine and login that needs no other issuer. Each module is the file of that name in this directory.

terraform {
  required_providers {
    vault = { source = "registry.terraform.io/hashicorp/vault" }
  }
}

variable "postgres" {}
variable "ldap" {}
variable "aws" {}
variable "github" {}
variable "ttl" { default = 600 }

resource "vault_mount" "apps" {
  path    = "apps"
  type    = "kv"
  options = { version = "2" }
}

resource "vault_kv_secret_v2" "secret" {
  for_each  = toset(["staff", "admins", "builds", "named", "grouped"])
  mount     = vault_mount.apps.path
  name      = "${each.key}/db"
  data_json = jsonencode({ password = "HIDDEN-${each.key}" })
}

resource "vault_auth_backend" "userpass" {
  type = "userpass"
}

resource "vault_generic_endpoint" "ada" {
  path                 = "auth/${vault_auth_backend.userpass.path}/users/ada"
  ignore_absent_fields = true
  data_json            = jsonencode({ password = "HIDDEN-ada", token_policies = ["staff"] })
}

resource "vault_auth_backend" "approle" {
  type = "approle"
}

resource "vault_approle_auth_backend_role" "web" {
  backend        = vault_auth_backend.approle.path
  role_name      = "web"
  role_id        = "HIDDEN-role"
  token_policies = ["builds"]
}

resource "vault_approle_auth_backend_role_secret_id" "web" {
  backend   = vault_auth_backend.approle.path
  role_name = vault_approle_auth_backend_role.web.role_name
  secret_id = "HIDDEN-secret-id"
}

resource "vault_mount" "transit" {
  path = "transit"
  type = "transit"
}

module "transit" {
  source     = "./transit"
  depends_on = [vault_mount.transit]
}

module "pki" {
  source = "./pki"
}

module "database" {
  source   = "./database"
  address  = var.postgres.address
  username = var.postgres.username
  password = var.postgres.password
}

module "logins" {
  source = "./logins"
  ldap   = var.ldap
  aws    = var.aws
  github = var.github
  ttl    = var.ttl
}
