//! Guests that go on from another one. Nobody waits in them, as there is no system.

use super::*;

impl Site {
    /// Keeps a guest as a template.
    async fn template(&self, order: &GuestSpec) -> Template {
        let memory = memory::blank(u64::from(order.memory_mib) << 20).unwrap();
        let given = Memory { file: memory.try_clone().unwrap(), is_given: true };
        let guest = self.hypervisor.begin(order, Some(given)).await.unwrap();
        let place = self.place.path().join("template");
        folder::private(&place).unwrap();
        assert!(self.hypervisor.template(order, &place).await.unwrap().is_none());
        self.hypervisor.keep(&guest, memory, &place).await.unwrap();
        self.hypervisor.template(order, &place).await.unwrap().unwrap()
    }
}

#[tokio::test]
#[ignore = "needs root, qemu-system-x86_64, qemu-img"]
async fn clone_goes_on_and_is_found_by_nobody_before_it_has_secrets_of_its_own() {
    let site = Site::new().await;
    let order = GuestSpec { disks: vec![site.disk()], ..examples::order() };
    let template = site.template(&order).await;
    let clone = GuestSpec { id: Uuid::now_v7(), disks: vec![site.disk()], ..order.clone() };
    assert!(site.hypervisor.is_new(clone.id).unwrap());
    assert!(site.hypervisor.fits(&clone, &template).unwrap());
    let guest = site.hypervisor.begin(&clone, Some(template.memory().unwrap())).await.unwrap();
    guest.monitor().load(template.state().unwrap()).await.unwrap();
    assert_eq!(guest.activity().await.unwrap(), Activity::Paused);
    guest.add_disk(&site.disk()).await.unwrap();
    guest.resume().await.unwrap();
    assert_eq!(guest.activity().await.unwrap(), Activity::Running);
    assert!(!site.hypervisor.is_new(clone.id).unwrap());

    // Another process ends it.
    assert!(site.hypervisor.adopt(clone.id).await.unwrap().is_none());
    assert_eq!(guest.ended().await, GuestExit::Killed);
    // It can only boot now, and so could one that is larger than the template.
    assert!(site.hypervisor.start_from(&clone, &template).await.unwrap().is_none());
    // QEMU listens to one process at a time.
    drop(site.hypervisor.start(&clone).await.unwrap());
    let guest = site.hypervisor.adopt(clone.id).await.unwrap().unwrap();
    guest.switch_off().await.unwrap();
    for other in [GuestSpec { memory_mib: 128, ..clone.clone() }, GuestSpec { disks: Vec::new(), ..clone }] {
        assert!(!site.hypervisor.fits(&other, &template).unwrap());
    }
}
