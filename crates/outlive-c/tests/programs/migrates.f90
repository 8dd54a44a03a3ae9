! Prints the code for an array of another shape, and the sum of one that was migrated.
module conversions
  use iso_c_binding
  use outlive
contains
  subroutine widen(heap, layout)
    type(outlive_heap), intent(inout) :: heap
    integer, intent(in) :: layout
    real, pointer :: old(:, :)
    real(c_double), pointer :: u(:, :)
    if (layout /= 1) stop 1
    call c_f_pointer(heap%take_root(outlive_array('u', 0.0, [2, 3])), old, [2, 3])
    call c_f_pointer(heap%root('u', 48_c_size_t), u, [2, 3])
    u = old
  end subroutine
end module

program migrates
  use conversions
  integer(c_size_t), parameter :: mib = 2_c_size_t**20
  type(outlive_heap) :: heap
  real, pointer :: old(:)
  real(c_double), pointer :: u(:)
  integer :: code
  call heap%own('h', mib, layout=1, roots=[outlive_array('u', 0.0, [2, 3])])
  call c_f_pointer(heap%root('u', 24_c_size_t), old, [6])
  old = 7
  call heap%commit()
  call heap%close()
  call heap%own('h', mib, layout=1, roots=[outlive_array('u', 0.0, [3, 2])], stat=code)
  call heap%own('h', mib, layout=2, migrates_from=[1], roots=[outlive_array('u', 0d0, [2, 3])])
  call heap%migrate(widen)
  call heap%commit()
  call heap%close()
  call heap%own('h', mib, layout=2)
  call c_f_pointer(heap%root('u', 48_c_size_t), u, [6])
  print '(i0, 1x, i0)', code, nint(sum(u))
end program
